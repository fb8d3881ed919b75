"""Long attacks on the harness itself, and searches for known bugs."""
