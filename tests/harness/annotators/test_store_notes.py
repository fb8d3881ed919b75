"""An anomaly names the store's known bug only if a fault has triggered it."""

import pytest

from kingslayer.harness.annotators.store_notes import with_store_notes
from kingslayer.history.verdict import Anomaly
from tests.checkers.histories import NEMESIS, Did, history

ETCD = {"system": "etcd", "version": "3.5.30", "hits_leader": True, "is_tolerated": False}


def summary_after(kind, store, at_s=4, anomaly_kind="two nodes lead at once"):
    """Return the summary of an anomaly at `at_s`, in a run whose fault lasts from second 2 to 3."""
    value = {"kind": kind, "services": ["db1"], "store": store}
    faults = [Did(f, 0, value, "ok", value, at, at, NEMESIS) for f, at in (("inject", 2), ("heal", 3))]
    events = history([faults, Did("read", "k", None, "ok", 1, at_s, at_s + 0.1, 0, "n1")])
    witness = tuple(op.index for op in events.events if op.f == "read")
    anomaly = Anomaly(checker="any", kind=anomaly_kind, summary="wrong", witness=witness)
    return with_store_notes([anomaly], events)[0].summary


@pytest.mark.parametrize(
    ("kind", "store", "note"),
    [
        ("pause", ETCD, "15247"),
        ("service-kill", ETCD | {"system": "redis", "version": "7.0.15"}, "asynchronously"),
        ("kill", ETCD | {"system": "postgres", "version": ""}, "postgres"),
    ],
)
def test_a_fault_that_the_store_does_not_tolerate_is_named(kind, store, note):
    assert note in summary_after(kind, store)


@pytest.mark.parametrize(("store", "at_s"), [(ETCD | {"hits_leader": False}, 4), (ETCD, 1), (ETCD, 20)])
def test_a_pause_of_a_follower_or_at_another_time_explains_nothing(store, at_s):
    assert summary_after("pause", store, at_s) == "wrong"


def test_a_tolerated_fault_explains_only_the_anomalies_of_a_known_bug():
    tolerated = ETCD | {"is_tolerated": True}
    assert summary_after("partition", tolerated) == "wrong"
    assert "6978" in summary_after("partition", tolerated, anomaly_kind="denied")
