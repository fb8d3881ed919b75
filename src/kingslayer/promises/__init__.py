"""Promises: what a user expects of a service, what tests it, and what withdraws it."""
