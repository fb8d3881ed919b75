"""Sandboxes: places with a kingslayer of their own, which records a run that its caller judges and stores."""
