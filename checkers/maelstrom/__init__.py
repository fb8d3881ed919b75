"""Checkers of the promises that only the workloads of Maelstrom make."""
