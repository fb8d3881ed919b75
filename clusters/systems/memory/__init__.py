"""The system `memory`: a coordinator in this process. Its bugs test the harness and its checkers without a cluster."""

from kingslayer.clusters.backends.in_process import MemoryBackend, MemoryNode
from kingslayer.clusters.systems.memory.bugs import BUGS
from kingslayer.clusters.systems.memory.system import Memory

__all__ = ["BUGS", "Memory", "MemoryBackend", "MemoryNode"]
