"""Runs as processes of their own, whose results the threads of a pool read."""

import subprocess
import sys

AT_ONCE = """
import sys, threading, msgspec
from kingslayer.harness.batch.children import Summary
sys.setswitchinterval(1e-5)
data, barrier = msgspec.json.encode(Summary(verdict="valid")), threading.Barrier(8)
for _ in range(8):
    threading.Thread(target=lambda: (barrier.wait(), msgspec.json.decode(data, type=Summary))).start()
"""


def test_threads_can_read_their_first_results_at_once():
    """Unless the type is prepared before, about one such process in three ends with a segmentation fault."""
    assert [subprocess.run([sys.executable, "-c", AT_ONCE]).returncode for _ in range(6)] == [0] * 6
