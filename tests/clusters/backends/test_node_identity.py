"""Each node is a machine of its own: it has a host name and a machine id, and knows the names of the others."""

from __future__ import annotations

import json
import os
import socket
from pathlib import Path

import pytest

from tests.support.real.waiting import until

pytestmark = pytest.mark.real

FILES = ("/etc/hostname", "/etc/machine-id", "/etc/hosts")
LOOK = """
import json, os, socket
files = [open(path).read().strip() if os.path.exists(path) else None for path in ("/etc/hostname", "/etc/machine-id")]
print(json.dumps([socket.gethostname(), *files, [socket.gethostbyname(name) for name in ("n1", "n2")]]))
"""


async def what_servers_see(_, nodes):
    """Return the nodes' addresses, and what each of two servers on each node has printed."""
    seen = {}
    for node in nodes:

        async def has_ended(node=node):
            return await node.state() == "dead"

        for _ in range(2):
            await node.start(["python3", "-c", LOOK])
            await until(has_ended, "the server has looked")
        seen[node.name] = (await node.read("server.log")).decode().splitlines()
    return [node.ip for node in nodes], seen


def identity_of_host():
    return socket.gethostname(), [Path(path).read_bytes() for path in FILES if os.path.exists(path)]


def test_a_node_has_its_own_name_and_id_and_the_host_keeps_its_own(on_backend):
    before = identity_of_host()
    addresses, seen = on_backend(what_servers_see, nodes=2)
    assert identity_of_host() == before

    machine_ids = []
    for name, (first, after_restart) in seen.items():
        assert first == after_restart
        host_name, in_file, machine_id, resolved = json.loads(first)
        assert (host_name, resolved) == (name, addresses)
        assert in_file == name or not os.path.exists("/etc/hostname")
        machine_ids.append(machine_id)
    assert len(set(machine_ids)) == 2 or not os.path.exists("/etc/machine-id")
