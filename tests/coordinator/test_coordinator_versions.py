"""Data of a later release are called newer, and what this release does not know of a configuration survives."""

from __future__ import annotations

import asyncio
import gc
import json
import os

import pytest

from kingslayer.coordinator.machine.keys import KeyTable
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node import disk
from kingslayer.coordinator.node.__main__ import WRONG_USE, serve
from kingslayer.coordinator.node.disk import DiskWrite, NodeFile
from kingslayer.coordinator.raft.contract import Vote
from kingslayer.coordinator.raft.members import decode, founded
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from tests.support.local.local_node import LocalNode


def later_data(members):
    """Return writes of a later release, by what is new in them."""
    known = founded([members]).encode()
    later = json.dumps({**json.loads(known), "version": 2}).encode()
    state = ReplicatedState().dump()
    return {
        "file": DiskWrite(Vote(1), []),
        "command": DiskWrite(Vote(1), [LogEntry(1, 1, b'[0,0,0,[7,"teleport","a"]]')]),
        "argument": DiskWrite(Vote(1), [LogEntry(1, 1, b'[0,0,0,[7,"delete","a",true]]')]),
        "configuration": DiskWrite(Vote(1), [LogEntry(1, 1, later)]),
        "snapshot": DiskWrite(Vote(1), [], Snapshot(1, 0, later + b"\n" + state)),
        "part": DiskWrite(Vote(1), [], Snapshot(1, 0, known + b"\n" + state[:-1] + b", {}]")),
    }


@pytest.mark.parametrize("new", later_data("127.0.0.1:1"))
def test_data_of_a_later_release_are_called_newer(new, tmp_path, monkeypatch, wording):
    """The node ends with one line, and does not advise to replace the data."""
    members = f"{LocalNode(tmp_path).ip}:7431"
    with monkeypatch.context() as patched:
        patched.setattr(disk, "FORMAT", 2 if new == "file" else 1)
        patched.setattr(NodeFile, "_require_own", lambda *_: None)
        written = NodeFile(tmp_path, "kingslayer", 1)
    written.write([later_data(members)[new]])
    os.close(written._folder)
    lines = []
    words = ["--node=1", f"--members={members}", f"--data={tmp_path}", "--client-port=7430"]
    code = asyncio.run(asyncio.wait_for(serve(words, {}, lines.append), 30))
    gc.unfreeze()
    assert code == WRONG_USE
    assert "newer data: " in lines[-1]
    wording(lines[-1], "later release")


def test_unknown_members_of_a_configuration_survive_changes():
    """Adding, promoting and removing a member keep them."""
    configuration = decode(b'{"last_id": 1, "members": [[1, "a:1", "voter"]], "zones": {"1": "east"}}')
    for change in (("add", "b:1", "joining"), ("promote", 2), ("remove", 1)):
        configuration = configuration.after(change)
    assert json.loads(configuration.encode()) == {
        "last_id": 2,
        "members": [[2, "b:1", "voter"]],
        "zones": {"1": "east"},
    }


def test_ranges_follow_changes():
    """The index of the keys stays sorted, and a limit cuts a range."""
    keys = KeyTable()
    for key in "dbf":
        keys.set(key, "1")
    assert [key for key, _ in keys.between("a", "f")] == ["b", "d"]
    for key in "cab":
        keys.set(key, "2")
    keys.remove("d")
    assert [key for key, _ in keys.between("a", "z")] == ["a", "b", "c", "f"]
    assert [key for key, _ in keys.between("b", "z", 2)] == ["b", "c"]
    assert keys.between("z", "a") == []
