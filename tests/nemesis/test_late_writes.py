"""What the store's record says about the released queries of a paused leader."""

import asyncio
from types import SimpleNamespace

import pytest

from kingslayer.history.store_record import LATE_WRITES, NO_RECORD
from kingslayer.nemesis import late_writes


@pytest.fixture
def evidence(monkeypatch):
    """Return a function that releases n1. The record gives each text in turn, and then stays at the last one."""
    monkeypatch.setattr(late_writes, "POLL_S", 0.0)
    monkeypatch.setattr(late_writes, "PROGRESS_S_MAX", 0.5)

    def evidence(*texts):
        unread = [*texts]

        async def read_record():
            text = unread.pop(0) if len(unread) > 1 else unread[0]
            return text.split()

        async def release():
            pass

        nodes = {f"n{number}": SimpleNamespace(ip=f"10.0.0.{number}") for number in (1, 2)}
        cluster = SimpleNamespace(nodes=nodes, system=SimpleNamespace(read_record=read_record))
        return asyncio.run(late_writes.released_with_record(cluster, ["n1"], release))

    return evidence


def test_a_new_line_of_the_paused_node_is_a_late_write(evidence):
    assert evidence("a|n1", "a|n1 b|n1") == {LATE_WRITES: ["b|n1"]}
    assert evidence("a|n1", "a|n1", "a|n1 b|n2") == {LATE_WRITES: []}


def test_a_write_of_the_successor_from_before_the_release_does_not_end_the_wait(evidence):
    assert evidence("a|n1", "a|n1 b|n2", "a|n1 b|n2 c|n1") == {LATE_WRITES: ["c|n1"]}


def test_a_row_that_the_successor_may_have_updated_accuses_nobody(evidence):
    assert [*evidence("a|n1|running", "a|n1|failed b|n2|running")] == [NO_RECORD]


@pytest.mark.parametrize("texts", [("a", "a b"), ("a|n1", "a|n1")])
def test_a_record_without_nodes_or_without_progress_is_no_evidence(evidence, texts):
    assert [*evidence(*texts)] == [NO_RECORD]
