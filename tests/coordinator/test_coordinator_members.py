"""Changes of the coordinator's members: one after the other, and each request gets an honest answer."""

from __future__ import annotations

import json
from itertools import count
from typing import Any

from kingslayer.coordinator.node.api import handle
from tests.coordinator.test_coordinator_http import Alone

Request = tuple[str, str, Any]


def answers(alone: Alone, *requests: Request) -> list[tuple[int, Any]]:
    """Send requests at the same time; return the status of each, and the id in its answer."""
    found: dict[int, tuple[int, Any]] = {}
    for client, (method, target, body) in enumerate(requests):
        assert handle(alone.replica, client, method, target, json.dumps(body).encode()) is None
    now_us = count().__next__
    for _ in range(20):
        turn = alone.replica.turn(now_us)
        alone.replica.stored(turn)
        found |= {client: (result.status, json.loads(result.body).get("id")) for client, result in turn.answers}  # type: ignore[misc]
    return [found[client] for client in range(len(requests))]


def test_changes_wait_for_each_other() -> None:
    """Each is decided when its turn comes. An id is never used again."""
    add: Request = ("POST", "/members", {"address": "127.0.0.1:2", "votes": False})
    remove: Request = ("DELETE", "/members/2", {})
    assert answers(Alone(), add, add, remove, remove, add) == [(200, 2), (409, 2), (200, 2), (404, None), (200, 3)]


def test_the_last_voter_cannot_leave() -> None:
    """A learner would never take over."""
    add = ("POST", "/members", {"address": "127.0.0.1:2"})
    assert answers(Alone(), add, ("DELETE", "/members/1", {})) == [(200, 2), (409, None)]
