"""Tests a plain class as the client of a primitive, by making a System of it for the cluster subject."""
