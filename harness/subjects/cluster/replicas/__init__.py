"""Watches the replicas during a run: their digests, their logs, and whether each one catches up."""
