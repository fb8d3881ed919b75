"""Searches on servers that are generated from the specifications, in virtual time."""
