"""Tests a plain class as the client of a user's primitive, by making a System of it for the cluster subject."""
