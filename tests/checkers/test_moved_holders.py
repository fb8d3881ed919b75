"""The answers to a holder that has moved count for its grant, unless the node need not know that grant."""

import pytest
from msgspec import UNSET

from kingslayer.checkers.leases.lock_leases import LockLeases
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.history.failures import Failure
from tests.checkers.histories import Did, history

REDIRECT = Did("try_acquire", "x", None, "fail", UNSET, 8, 9, 9, "n3", "no", Failure.NOT_LEADER)


def grant(process, at, key="l"):
    value = {"token": process + 1, "ttl_s": 3, "id": process}
    return Did("try_acquire", key, {"ttl_s": 3}, "ok", value, at, at + 0.1, process, "n1")


def moved(f, at, node, *, held, key="l"):
    return Did(f, key, {"holder": 0}, "ok", {"held": held}, at, at + 0.1, 50, node)


def kinds(*operations):
    checkers = MutualExclusion(), LockLeases(late_s=6)
    return {anomaly.kind for checker in checkers for anomaly in checker.check(history(operations)).anomalies}


@pytest.mark.parametrize(("rival_at", "found"), [(4, {"double grant"}), (5.5, set())])
def test_a_renewal_at_another_node_prolongs_the_hold(rival_at, found):
    """Without the renewal, both rivals would come after the expiry."""
    assert kinds(grant(0, 0), moved("extend", 2, "n2", held=True), grant(1, rival_at)) == found


def test_a_release_at_another_node_ends_the_hold():
    """The rival comes within the time to live."""
    assert kinds(grant(0, 0), moved("release", 1, "n2", held=True), grant(1, 2)) == set()


@pytest.mark.parametrize(
    ("node", "others", "found"),
    [
        ("n1", [], {"lost early"}),
        ("n2", [], set()),
        ("n2", [REDIRECT], {"lost early"}),
        ("n2", [REDIRECT, grant(7, 10, "y")._replace(node="n3")], set()),
        ("n2", [grant(0, 8, "x"), moved("extend", 9, "n2", held=True, key="x")], {"lost early"}),
    ],
)
def test_a_refusal_elsewhere_counts_only_if_grants_travel(node, others, found):
    """A proxy knows only its own grants. A service that redirects, or that renews elsewhere, must know them all."""
    assert kinds(grant(0, 0), moved("extend", 1, node, held=False), *others) == found
