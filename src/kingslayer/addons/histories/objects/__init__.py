"""Near-linear checkers for the objects that no workload has, such as a stack. `checker_for` finds them by name."""
