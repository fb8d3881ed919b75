"""Exact runs: the harness and its cluster in one emulated machine, whose clock counts instructions.

Nothing from outside reaches that guest while it runs, so equal inputs give equal histories. Its inputs are QEMU, a
kernel, four read-only layers of files, and the run's configuration. The guest only records; this host checks.
"""
