"""The groups of tooz on etcd, checked as a lock: a worker has it if it is alone in the group.

A live member that the list lacks gives a double grant. The lock is stuck if a dead member stays, or if nobody can join.
"""

import random
import time
from contextlib import suppress

import pytest
from tooz import coordination

from kingslayer import Server, Workers

GROUP = b"group"


class Member:
    def __init__(self, worker, url):
        self.name = worker.encode()
        self.coordinator = coordination.get_coordinator(url, self.name)
        self.coordinator.start()
        self.close = self.coordinator.stop
        with suppress(coordination.GroupAlreadyExist):
            self.coordinator.create_group(GROUP).get()

    def acquire(self):
        time.sleep(random.uniform(0, 0.1))  # workers that join at the same time all leave again
        self.coordinator.heartbeat()
        self.coordinator.join_group(GROUP).get()
        if self.coordinator.get_members(GROUP).get() == {self.name}:
            return True
        self.release()
        return False

    def release(self):
        self.coordinator.leave_group(GROUP).get()


@pytest.mark.finds("stuck", pinned="tooz==2.11.1")
def test_members_join_again(etcd_server):
    """A member whose lease has expired can join again. 2.11.1 goes on renewing that lease: its bug 1975524."""
    server = Server(f"etcd3+http://{etcd_server.address}?membership_timeout=1", command=etcd_server.command)
    refusals = [coordination.MemberNotJoined, "Not Found"]  # etcd says this to a join with an expired lease
    Workers(Member, server=server, faults="pause-server", timeout=1, count=3, refusals=refusals).check_lock()
