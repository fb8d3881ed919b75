"""Each built-in primitive is complete."""

import pytest

from kingslayer import workloads
from kingslayer.api.features import Features
from kingslayer.checkers.evidence.pieces import Agrees
from kingslayer.checkers.findings import Finding
from kingslayer.harness.run.judge import judge
from kingslayer.history.evidence import ALL
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.lock import LOCK
from kingslayer.promises.code import Code
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import BuiltInRule
from kingslayer.units import SECOND_NS
from tests.checkers.lock_histories import Locks


@pytest.mark.parametrize("name", BUILT_IN)
def test_each_workload_uses_its_primitive(name):
    """The class that a primitive names has that name, and needs the primitive's facet."""
    for workload, code in BUILT_IN[name].workload_classes.items():
        made = code.loaded({})
        assert (made.name, name in made.facets) == (workload, True)


@pytest.mark.parametrize("name", BUILT_IN)
def test_the_client_code_of_a_primitive_exists(name):
    """A wrong reference would otherwise show only at a user's boot."""
    assert all(code.loaded for code in BUILT_IN[name].client if code)


@pytest.mark.parametrize("name", BUILT_IN)
def test_the_code_of_each_promise_exists(name):
    """A wrong reference would otherwise show only for a service that makes the promise."""
    primitive = BUILT_IN[name]
    assert callable(primitive.reading.loaded)
    for promise in primitive.promises:
        assert promise.reading or promise.count, promise.name
        assert all(callable(code.loaded) for code in (*promise.rules, promise.reading) if code)


@pytest.mark.parametrize("name", ["register", "lock", "election", "leases", "tasks"])
def test_a_primitive_says_how_it_is_judged(name):
    """It has a specification, and each of its promises has rules and evidence."""
    assert callable(BUILT_IN[name].specification.step)
    assert all(promise.rules and promise.reading for promise in BUILT_IN[name].promises)


def is_slow(hold):
    return hold.grant.end_ns - hold.grant.begin_ns > SECOND_NS


def slow_grants(holds):
    for hold in filter(is_slow, holds):
        yield Finding("slow grant", "a grant took more than a second", hold.grant.events, hold.key)


def quick_grants(reading):
    for hold in reading.holds:
        if not is_slow(hold):
            yield Agrees(hold.grant, hold.grant)


@pytest.mark.parametrize(("needs", "broken"), [("extend", ["lock.quick"]), ("longer_renewals", [])])
def test_a_new_promise_is_one_row(needs, broken, monkeypatch):
    """Its evidence is counted, and its rule is applied if the service makes the promise."""
    row = Promise(
        name="lock.quick",
        sentence="A lock is granted within a second",
        needs=(needs,),
        situation="a grant",
        rules=(BuiltInRule(f"{__name__}:slow_grants", names_promise=True),),
        reading=Code(f"{__name__}:quick_grants"),
    )
    monkeypatch.setattr(LOCK, "promises", [*LOCK.promises])
    LOCK.adopt(row)

    history = Locks().grant(1, 1.0, 1.1, token=1).grant(2, 10.0, 11.5, token=2).history()
    summary = judge(history, workloads.make("lock", {}, Features()).checkers(), promises={row.name: ""})

    assert row.workloads == ("lock",)
    assert [anomaly.promise for anomaly in summary.anomalies] == broken
    assert summary.evidence[row.name][ALL].times == 1
