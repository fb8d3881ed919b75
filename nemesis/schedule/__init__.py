"""Fault schedules, which are generated from a seed, read from a file, or replayed from a stored run."""
