"""The plan of the built-in suite: its tests, and the run of each. Nothing here imports pytest."""
