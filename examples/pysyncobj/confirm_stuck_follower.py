"""PySyncObj 0.3.17: an old leader with uncommitted entries does not catch up if it lacks more than one batch.

    python confirm_stuck_follower.py 2000     # stuck
    python confirm_stuck_follower.py 20       # catches up

It needs only pysyncobj, and the ports 14321 to 14323 on 127.0.0.1.
"""

from __future__ import annotations

import sys
import tempfile
import time

from pysyncobj import SyncObj, SyncObjConf, replicated

ADDRESSES = [f"127.0.0.1:{port}" for port in (14321, 14322, 14323)]
PATIENCE_S = 20
LEADER = 2


class Counter(SyncObj):
    """A node with the library's default settings, and a journal."""

    def __init__(self, address: str, folder: str) -> None:
        self.count = 0
        others = [peer for peer in ADDRESSES if peer != address]
        super().__init__(address, others, SyncObjConf(journalFile=f"{folder}/{address}"))

    @replicated
    def add(self, padding: str) -> None:
        """Count one entry."""
        self.count += 1


def leader_of(nodes: dict[str, Counter]) -> str:
    """Wait for a leader, and return its address."""
    while not (leaders := [address for address, node in nodes.items() if node.getStatus()["state"] == LEADER]):
        time.sleep(0.05)
    time.sleep(1)
    return leaders[0]


def main(entries: int, folder: str) -> int:
    """Return 1 if the old leader stays behind."""
    nodes = {address: Counter(address, folder) for address in ADDRESSES}
    old = leader_of(nodes)
    for address in set(ADDRESSES) - {old}:
        nodes.pop(address).destroy_synchronous()
    for _ in range(5):
        nodes[old].add("never committed")
    time.sleep(0.5)
    nodes.pop(old).destroy_synchronous()

    nodes = {address: Counter(address, folder) for address in ADDRESSES if address != old}
    new = nodes[leader_of(nodes)]
    for _ in range(entries):
        new.add("x" * 100)
    while new.count < entries:
        time.sleep(0.05)
    time.sleep(1)
    for address in list(nodes):  # the next leader first offers the old one the end of its log
        nodes.pop(address).destroy_synchronous()
    nodes = {address: Counter(address, folder) for address in ADDRESSES if address != old}
    new = nodes[leader_of(nodes)]

    nodes[old] = Counter(old, folder)
    until_s = time.monotonic() + PATIENCE_S
    while nodes[old].count < entries and time.monotonic() < until_s:
        time.sleep(0.1)
    print(f"the leader has applied {new.count} entries, the old leader {nodes[old].count}")
    for node in nodes.values():
        node.destroy_synchronous()
    return int(nodes[old].count < entries)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as place:
        sys.exit(main(int(sys.argv[1]), place))
