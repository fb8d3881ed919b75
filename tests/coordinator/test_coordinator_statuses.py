"""What a real coordinator answers to requests that are malformed or impossible. None of them changes anything."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest

from kingslayer.coordinator.machine.keys import KeyChange
from kingslayer.coordinator.node.watches import PART_CHARACTERS, ClientWatch
from tests.support.local.local_coordinator import Asking
from tests.support.local.local_node import LocalNode, booted
from tests.support.local.registers import REGISTERS


@pytest.fixture(scope="module")
def own_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalNode]:
    """A coordinator for these tests alone. On a shared one, the leases of other tests expire, and change the state."""
    with booted(REGISTERS["coordinator"].system(), tmp_path_factory.mktemp("statuses"), network=192) as server:
        yield server


@pytest.fixture(scope="module")
def node(own_server: LocalNode) -> Iterator[Asking]:
    """A node with a lock that is held, a lease that has ended, and tasks in all states."""
    asking = Asking(own_server)
    asking.done("POST", "/keys/held", {"value": 1, "ttl_s": 3600})
    asking.ended = asking.done("POST", "/keys/ended", {"value": 1, "ttl_s": 3600})["lease"]
    asking.done("DELETE", f"/leases/{asking.ended}")
    for task in ("free", "claimed", "completed", "given-back"):
        asking.done("POST", f"/tasks/{task}", {"timeout_s": 3600, "excluded": ["banned"], "capabilities": ["x"]})
        if task != "free":
            asking.done("POST", f"/claims/{task}", {"worker": "w", "capabilities": ["x"]})
    asking.done("PUT", "/claims/completed", {"epoch": 1, "result": 1})
    asking.done("DELETE", "/claims/given-back", {"epoch": 1})
    yield asking
    asking.close()


LOCKS: list[tuple[int, str, str, Any]] = [
    (409, "POST", "/keys/held", {"value": 2, "ttl_s": 1}),
    (409, "POST", "/keys/held", {"value": 2, "ttl_s": 1, "wait_s": 0.01}),
    (409, "PUT", "/keys/new", {"value": 2, "lease": "ENDED"}),
    (409, "PUT", "/keys/held", {"value": 2, "if": 7}),
    (404, "GET", "/leases/ENDED", None),
    (404, "PUT", "/leases/ENDED", None),
    (404, "PUT", "/leases/ENDED", {"ttl_s": 5}),
    (404, "DELETE", "/leases/ENDED", None),
    (404, "DELETE", "/leases/99999999", None),
    (404, "DELETE", "/keys/ended", None),
    (400, "POST", "/keys/new", {}),
    (400, "POST", "/keys/new", {"value": 1}),
    (400, "POST", "/keys/new", {"value": 1, "ttl_s": "long"}),
    (400, "POST", "/keys/new", {"value": 1, "ttl_s": 1, "wait_s": -1}),
    (400, "POST", "/keys/new", {"value": 1, "ttl_s": 1, "wait_s": 3600}),
    (400, "POST", "/keys/new", {"value": 1, "ttl_s": 1, "wait": 1}),
    (400, "PUT", "/keys/held", {"value": 2, "fi": 7}),
    (400, "PUT", "/leases/ENDED", {"ttl_s": -5}),
    (400, "DELETE", "/leases/mine", None),
    (400, "PUT", "/keys/held?if=7", {"value": 2}),
    (400, "DELETE", "/keys/held?if=7", None),
    (400, "PUT", "/keys", {"value": 2}),
    (400, "POST", "/leases/7", {"ttl_s": 5}),
    (400, "POST", "/transactions", {"parts": [["w", "k" * 4097, 1]]}),
    (400, "POST", "/members", {"address": "::1%a..b:7419"}),  # to connect there would end every node
    (405, "PATCH", "/keys/held", {"value": 2}),
]
TASKS: list[tuple[int, str, str, Any]] = [
    (404, "GET", "/tasks/unknown", None),
    (404, "POST", "/claims/unknown", {"worker": "w"}),
    (404, "POST", "/claims/free", {"worker": "w"}),
    (404, "POST", "/claims/free", {"worker": "banned", "capabilities": ["x"]}),
    (404, "POST", "/claims/claimed", {"worker": "v", "capabilities": ["x"]}),
    (404, "POST", "/claims/completed", {"worker": "v", "capabilities": ["x"]}),
    (404, "POST", "/claims/given-back", {"worker": "v", "capabilities": ["x"]}),
    (404, "POST", "/claims", {"worker": "w"}),
    (409, "POST", "/tasks/free", {}),
    *[
        (409, method, f"/claims/{task}", {"epoch": epoch} | ({"worker": "v"} if method == "PATCH" else {}))
        for method in ("PUT", "DELETE", "PATCH")
        for task, epoch in (("unknown", 1), ("free", 0), ("claimed", 2), ("completed", 1), ("given-back", 1))
    ],
    (409, "PATCH", "/claims/claimed", {"epoch": 1, "worker": "banned"}),
    (409, "PATCH", "/claims/claimed", {"epoch": 1, "worker": "v", "capabilities": []}),
    (400, "POST", "/tasks/", {}),
    (400, "POST", "/tasks/new", {"priority": "high"}),
    (400, "POST", "/tasks/new", {"type": 7}),
    (400, "POST", "/tasks/new", {"type": []}),
    (400, "POST", "/tasks/new", {"capabilities": "x"}),
    (400, "POST", "/tasks/new", {"excluded": [1]}),
    (400, "POST", "/tasks/new", {"affinity": {}}),
    (400, "POST", "/tasks/new", {"retries_max": -1}),
    (400, "POST", "/tasks/new", {"timeout_s": 0}),
    (400, "POST", "/tasks/new", {"timeout": 5}),
    (400, "POST", "/tasks/new", "{"),
    (400, "GET", "/tasks/free?now=soon", None),
    (400, "POST", "/claims/free", {"capabilities": ["x"]}),
    (400, "POST", "/claims/free", {"worker": "w", "capabilities": {"x": 1}}),
    (400, "PUT", "/claims/claimed", {"result": 1}),
    (400, "PUT", "/claims/claimed", {"epoch": "first"}),
    (400, "PUT", "/claims/claimed", "[1]"),
    (400, "PATCH", "/claims/claimed", {"epoch": 1}),
    (405, "PUT", "/tasks/free", {}),
    (405, "GET", "/claims/claimed", None),
]


@pytest.mark.parametrize(("status", "method", "path", "body"), [*LOCKS, *TASKS], ids=lambda value: str(value)[:70])
def test_an_impossible_request_changes_nothing(node: Asking, status: int, method: str, path: str, body: Any) -> None:
    """Its status says that it never happens, its answer says why, and the state stays as it was."""
    path = path.replace("ENDED", str(node.ended))
    if isinstance(body, dict) and body.get("lease") == "ENDED":
        body = body | {"lease": node.ended}
    before = node.state()
    got, answer = node.ask(method, path, body)
    assert (got, answer.keys() >= {"error"}) == (status, True), answer
    assert node.state() == before


def test_a_claim_ends_although_nobody_writes(node: Asking) -> None:
    """The cluster's time passes only with entries of the log, so the leader adds one."""
    node.done("POST", "/tasks/short", {"timeout_s": 0.05})
    node.done("POST", "/claims/short", {"worker": "w"})
    end_s = time.monotonic() + 20
    while node.done("GET", "/tasks/short")["state"] == "claimed":
        assert time.monotonic() < end_s


def test_a_watch_tells_all_changes_of_one_revision() -> None:
    """This also holds after a change of another key, and after one that fills a whole part."""
    changes = [
        KeyChange(1, "a", "1"),
        KeyChange(1, "w1", "1" * PART_CHARACTERS),
        KeyChange(1, "w2", "1"),
        KeyChange(2, "w3", "1"),
    ]
    watch = ClientWatch("w", 1)
    assert [watch.tell(changes).count("\n") for _ in range(3)] == [2, 1, 0]
