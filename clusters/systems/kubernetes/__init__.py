"""The system Kubernetes: its API servers, a client for each facet, and one API server for tests on this host."""

from kingslayer.clusters.systems.kubernetes.system import Kubernetes

__all__ = ["Kubernetes"]
