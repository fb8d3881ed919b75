"""Runs of a user's own claim, lock and leader functions, in this process and without a cluster."""
