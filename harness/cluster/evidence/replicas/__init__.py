"""Monitors replicas during a run: whether their data checksums agree, and whether each one catches up."""
