"""Runs of a library without a cluster: workers in threads or processes call a user's claim, lock or leader code."""
