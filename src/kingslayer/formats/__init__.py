"""Notations that the core and add-ons both read: EDN, JSON values, times, and the lines of Raft libraries."""
