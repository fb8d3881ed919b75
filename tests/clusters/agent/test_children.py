"""A crashed child has the name that it would have outside the harness."""

import signal

import pytest

from kingslayer.clusters.agent import process_ends
from kingslayer.clusters.agent.children import Children
from kingslayer.clusters.agent.process_ends import ProcessEnd

THROUGH_LOADER = ["/copy/lib/ld-linux-x86-64.so.2", "--library-path", "/copy/lib", "/copy/bin/python3", "db.py"]
SERVER, CHILD = 5_000_000, 5_000_001  # above the highest pid of Linux


class Kernel:
    """Reports that a child of the server has crashed."""

    look_s = 1

    def __init__(self, name):
        self.name = name

    def ends(self, gone):
        return [ProcessEnd(CHILD, signal.SIGSEGV, SERVER, self.name)]


@pytest.mark.parametrize(
    ("argv", "name", "expected"),
    [(THROUGH_LOADER, "ld-linux-x86-64", "python3"), (THROUGH_LOADER, "ffmpeg", "ffmpeg"), (["db"], "db", "db")],
)
def test_a_forked_worker_is_named_after_its_program_and_not_its_loader(monkeypatch, argv, name, expected):
    monkeypatch.setattr(process_ends, "best_source", lambda has_own_pids: Kernel(name))
    monkeypatch.setattr("kingslayer.clusters.agent.seccomp.obstacle", lambda: "not needed")
    children = Children(set(), pytest.fail, has_own_pids=True)
    children.reset(argv)
    children.server = SERVER
    children.look()
    assert [crash["name"] for _, crash in children.crashes] == [expected]
