"""Servers that are generated from the specifications of holds and tasks."""
