"""A run whose faults, and some of whose requests, come from the code of a test."""
