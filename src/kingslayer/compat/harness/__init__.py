"""The parts of compat/ that need the harness, and so belong to its layer."""
