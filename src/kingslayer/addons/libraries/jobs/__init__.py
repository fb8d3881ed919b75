"""Runs of a whole job queue: its own worker processes run jobs that report to the harness."""
