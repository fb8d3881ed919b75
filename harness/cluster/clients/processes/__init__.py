"""Runs clients in separate processes, so that the fault `freeze` can suspend them with SIGSTOP."""

from kingslayer.harness.cluster.clients.processes.parent import ClientHost, Hosts

__all__ = ["ClientHost", "Hosts"]
