"""Faults for containers that run already: the pytest fixture `containers`. See docs/how-to-containers.md."""
