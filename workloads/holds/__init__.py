"""The workloads and scripts of locks, leaderships and leases."""
