"""Replays and exports stored exact runs."""
