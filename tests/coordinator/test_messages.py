"""A leader saves messages, and its cluster works as well as with all of them."""

from __future__ import annotations

import pytest

from kingslayer.coordinator.machine.outcome import DONE, outcome
from kingslayer.coordinator.raft.messages import AppendEntries
from tests.coordinator.test_schedules import Table


@pytest.fixture
def table() -> Table:
    """Three nodes that agree on everything. The first one leads."""
    table = Table("")
    assert table.elect(1, 2)
    table.pass_time(1)
    return table


def test_a_read_asks_only_a_majority(table: Table) -> None:
    """If the follower that was asked is silent, the next heartbeat confirms the read."""
    table.nodes[1].read("read", lambda state: outcome(DONE))
    table.turn(1)
    (asked,) = [follower for follower in (2, 3) if table.mail[1, follower]]
    other = 5 - asked
    table.connect(1, other)
    assert "read" not in table.answers
    table.tick(1, 1)
    table.connect(1, other)
    assert table.answers["read"].status == DONE


def test_a_follower_does_not_answer_what_is_committed(table: Table) -> None:
    """A follower applies a committed entry without answering."""
    table.set(1, "key")
    table.deliver(1, 2)
    table.deliver(2, 1)
    assert table.deliver(1, 2)
    assert table.nodes[2].state.keys.get("key") is not None
    assert not table.mail[2, 1]


def test_only_idle_followers_get_heartbeats(table: Table) -> None:
    """A follower that has stored a new entry is left out once, and one that has not is not."""
    table.set(1, "key")
    table.connect(1, 2)
    for expected in ([3], [2, 3]):
        table.mail.clear()
        table.tick(1, 1)
        assert [to for (_, to), mail in table.mail.items() if AppendEntries in map(type, mail)] == expected
