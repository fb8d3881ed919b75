"""Which lines of a node's log are anomalies."""

from __future__ import annotations

import re

import pytest

from kingslayer.clusters.systems.coordinator.system import Coordinator


@pytest.mark.parametrize(
    ("line", "is_anomaly"),
    [
        ("RuntimeError: dictionary changed size during iteration", True),
        ("RuntimeError: can't start new thread", False),
        ("OSError: [Errno 9] Bad file descriptor", True),
        ("OSError: [Errno 12] Cannot allocate memory", False),
        ("ImportError: libssl.so.3: failed to map segment from shared object", False),
        ("MemoryError", False),
    ],
)
def test_a_lack_of_memory_is_no_anomaly(line: str, is_anomaly: bool) -> None:
    """A fault limits the memory on purpose, perhaps just after a restart; any other exception is a mistake."""
    assert bool(re.search(Coordinator.log_patterns["unexpected error"], line)) == is_anomaly
