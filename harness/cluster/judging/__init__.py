"""What judges a cluster run: the choice of checkers, and the rules that find signs of bugs in logs."""
