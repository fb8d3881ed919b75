"""How bugs are told apart, and when luck is ruled out."""

from random import Random

import pytest

from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.harness.findings.known import Known
from kingslayer.harness.findings.rates import Rate
from kingslayer.harness.findings.sightings import grouped, sightings_of
from kingslayer.history.verdict import Anomaly, Circumstances, Summary, Verdict
from kingslayer.options.config import RunConfig
from tests.unit.checkers.histories import Did, fault, history

LATE = ("release when finished",)


def seen(*runs):
    """Return the sightings of runs that each have one double grant, given as (late calls, faults)."""
    sightings = []
    for seed, (calls, faults) in enumerate(runs):
        anomaly = Anomaly(
            checker="", kind="double grant", summary="", circumstances=Circumstances(calls, faults, faults)
        )
        config = RunConfig(system="mine", workload="lock", seed=seed)
        sightings += sightings_of(config, Summary(verdict="invalid", anomalies=(anomaly,)))
    return sightings


@pytest.mark.parametrize(
    ("runs", "triggers"),
    [
        ([(LATE, ()), (LATE, ("pause",)), ((), ("partition",))], ["after release when finished", "after partition"]),
        ([((), ("pause", "kill")), ((), ("power",))], ["after kill"]),
        ([((), ("kill",)), ((), ("partition",))], ["after kill", "after partition"]),
        ([(LATE, ("pause",)), ((), ())], [""]),
        ([(LATE, ("pause",))], ["after pause and release when finished"]),
    ],
)
def test_a_trigger_is_as_narrow_as_the_runs_allow(runs, triggers):
    """A suspect is dropped only if an anomaly came without it."""
    assert [group.bug.trigger for group in grouped(seen(*runs))] == triggers


def test_an_unreported_anomaly_is_shown_if_it_has_another_trigger():
    """The second anomaly during the kill adds nothing."""
    reads = [Did("read", "k", begin=at, end=at + 0.1) for at in (1.2, 1.5, 11)]
    events = history([fault("kill", 1, 2), fault("pause", 10, 12, ["n1"], 1), *reads])
    ends = [op.index for op in events.events if (op.f, op.type) == ("read", "ok")]
    first, *rest = (Anomaly(checker="", kind="stale read", summary="", witness=(end,)) for end in ends)
    shown = with_circumstances(Verdict(status="invalid", anomalies=(first,), unreported=tuple(rest)), events, ())
    assert [anomaly.circumstances.faults for anomaly in shown] == [("kill",), ("pause",)]


def test_an_own_build_can_accept_just_the_published_bug_that_it_matches():
    """The release's bug does not excuse the build by itself."""
    config = RunConfig(system="etcd", version="3.5.30", binary="./etcd")
    lines = ("failed to open snapshot backend", "something else")
    anomalies = tuple(Anomaly(checker="", kind="panic", summary="", logged=line) for line in lines)
    summary = Summary(verdict="invalid", anomalies=anomalies)
    sightings = sightings_of(config, summary, with_published=True)
    assert [(sighting.traits.published, sighting.known) for sighting in sightings] == [("etcd-18055", None), ("", None)]
    accepted = Known("etcd", "3.5.30", bug=grouped(sightings)[0].bug)
    assert [sighting.known for sighting in sightings_of(config, summary, [accepted])] == [accepted, None]


def test_luck_is_the_share_of_unfixed_bugs_that_stay_away():
    """Bugs of all rates are drawn, and those count that first appear in 2 of 4 tries."""
    random = Random(1)
    chances = [random.random() for _ in range(20_000)]
    measured = [chance for chance in chances if sum(random.random() < chance for _ in range(4)) == 2]
    lucky = [chance for chance in measured if all(random.random() >= chance for _ in range(5))]
    assert len(lucky) / len(measured) == pytest.approx(Rate(2, 4).luck(5), abs=0.01)
