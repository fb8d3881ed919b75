"""What an entry of `without` excuses and what it does not, on fixed anomalies and histories."""

import pytest

from kingslayer import checker_for
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.harness.run.by_design import Design
from kingslayer.harness.run.withdrawals import Withdrawal, advice
from kingslayer.history.verdict import Anomaly, Circumstances
from tests.unit.checkers.histories import NO_CALL, Did, fault, history


@pytest.mark.parametrize(
    ("entry", "kind", "faults", "is_covered"),
    [
        ("lock.exclusion", "double grant", (), True),
        ("lock.tokens", "double grant", ("kill",), False),
        ("lock.exclusion under restart", "double grant", ("power",), True),
        ("lock.exclusion under restart", "double grant", ("pause",), False),
        ("lock.exclusion under restart", "double grant", (), False),
        ("durability.power", "double grant", ("power",), True),
        ("durability.power", "double grant", ("kill",), False),
        ("durability.power", "not freed", ("power",), False),
    ],
)
def test_an_entry_covers_only_its_own_harm_under_its_own_faults(entry, kind, faults, is_covered):
    """A power cut earlier in the run does not count."""
    circumstances = Circumstances(faults=faults, earlier_faults=("power",))
    anomaly = Anomaly(checker="", kind=kind, summary="", circumstances=circumstances)
    promise = "lock.exclusion" if kind == "double grant" else "lock.release"
    assert Withdrawal.read(entry).covers(promise, anomaly) == is_covered


def canary(seen, at):
    return Did("canary", "c", None, "ok", {"what": "key", "state": seen}, NO_CALL, at, "canary:n1", "n1")


@pytest.mark.parametrize(
    ("entry", "status"),
    [("durability.crash", "valid"), ("durability.power", "invalid"), ("cluster.no_crash", "invalid")],
)
def test_only_the_durability_of_its_fault_excuses_a_lost_canary(entry, status):
    events = history([canary("stored", 1), fault("kill", 2, 3, ["n1"]), canary("missing", 5)])
    design = Design("register", {"durability.crash": "", "durability.power": ""}, [entry])
    assert design.applied_to(events).sifted(Durability.name, Durability().check(events)).status == status


@pytest.mark.parametrize(
    ("faults", "entry"),
    [
        ([("power",), ("pause", "power")], "p under power"),
        ([("power",), ("kill", "clock")], "p under restart"),
        ([("pause", "clock")], "p under clock, pause"),
        ([("kill",), ()], "p"),
    ],
)
def test_the_advice_is_as_narrow_as_the_anomalies_allow(faults, entry):
    anomalies = [Anomaly(checker="", kind="", summary="", circumstances=Circumstances(faults=own)) for own in faults]
    assert advice(("p", anomaly) for anomaly in anomalies).partition(": ")[2] == f'without = ["{entry}"]'


@pytest.mark.parametrize(("keys", "status"), [(2, "valid"), (30, "unknown")])
def test_only_the_bad_registers_that_were_proved_can_be_by_design(keys, status):
    writes = [Did("write", key, 1, "ok", 1, 1, 2, key) for key in range(keys)]
    reads = [Did("read", key, None, "ok", None, 5, 6, key) for key in range(keys)]
    events = history([*writes, fault("kill", 3, 4), *reads])
    checker = checker_for("cas-register")
    design = Design("register", {"register.linearizable": ""}, ["register.linearizable under restart"])
    assert design.applied_to(events).sifted(checker.name, checker.check(events)).status == status
