"""What runs have found: the identity of a bug, known and published bugs, and regression cases."""
