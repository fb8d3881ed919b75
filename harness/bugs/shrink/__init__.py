"""Shrinks an invalid run to a small regression test. docs/reference/cases.md explains the method."""
