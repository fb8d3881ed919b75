"""The workloads of users: the one that tests any primitive of theirs, and their own classes."""
