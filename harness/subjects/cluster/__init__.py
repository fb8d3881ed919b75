"""Runs tests against a cluster of servers: starts the nodes, monitors them, and collects their logs."""

from kingslayer.compat import forwarding

forwarding.restore(__name__)
