"""Shrinks an invalid run to a small regression test. docs/how-to-shrink.md explains the method."""
