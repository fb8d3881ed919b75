"""Exact runs: the harness and its cluster in one emulated machine, whose clock counts instructions.

Nothing from outside reaches that guest while it runs, so equal inputs give equal histories. Its inputs are QEMU, a
kernel, four read-only layers of files, and the run's configuration. The guest only records; this host checks.

Its disks are kept in memory, because the timing of a real block device would depend on the host. The guest boots only
once: each run starts from a snapshot of the moment at which it waits for a job.
"""
