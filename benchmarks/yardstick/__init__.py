"""A yardstick that nobody chose: mechanical mutants of two small services."""
