"""Raft under random faults: the correct form keeps every promise, and each bug breaks one."""

from __future__ import annotations

import pytest

from tests.support.simulated.search import search

BUGS = {
    "votes-counted-by-number": (4, "leader completeness"),
    "vote-by-length": (17, "leader completeness"),
    "vote-not-kept": (4, "one vote"),
    "vote-forgotten": (17, "one vote"),
    "commit-unchecked": (2, "state machine safety"),
    "append-truncates": (5, "leader completeness"),
    "ack-before-flush": (12, "leader completeness"),
    "tail-kept": (5, "log matching"),
    "learner-elected": (33, "election safety"),
    "commit-on-fewer": (1424, "progress"),
    "snapshot-without-members": (28, "progress"),
    "two-changes-at-once": (36, "leader completeness"),
    "members-not-rolled-back": (314, "progress"),
}
"""A seed that finds each bug at once, and the promise that it breaks."""


@pytest.mark.parametrize("seed", range(1, 11))
def test_raft_keeps_its_promises(seed: int) -> None:
    """A million events, in 200 clusters, violate no invariant, and every cluster recovers from its faults."""
    found = search(100_000, seed)
    assert found is None, found


@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_is_found(bug: str) -> None:
    """Each bug breaks a promise. The trace says which one, after what had happened."""
    seed, promise = BUGS[bug]
    found = search(1, seed, bug)
    assert found is not None
    assert f"{promise}:" in found.splitlines()[-1]
