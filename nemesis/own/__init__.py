"""Turns a fault of the user's into an ordinary family."""
