"""Searches on simulated clusters."""
