"""Hunts: nights that choose their own runs, and end with regression tests. docs/how-to-hunt.md describes them."""
