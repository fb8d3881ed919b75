"""Hunts: randomized searches for bugs that end with regression tests; see docs/reference/hunts.md."""
