"""Faults for containers that run already: the pytest fixture `containers`. See docs/addons/containers.md."""
