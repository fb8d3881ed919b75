"""Primitives: the built-in ones, one in each file, and what a user needs to add another."""
