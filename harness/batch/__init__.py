"""Batches of runs: the pool that executes them, and the commands that choose them."""
