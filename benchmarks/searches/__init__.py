"""Searches for mistakes in kingslayer's own code and tests."""
