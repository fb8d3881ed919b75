"""Shrinks an invalid run to a small regression test. shrinker.py explains the method."""
