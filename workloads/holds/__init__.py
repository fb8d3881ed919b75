"""The scripts of locks, leaderships and leases."""
