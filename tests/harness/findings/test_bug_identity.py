"""How bugs are told apart, and when luck is ruled out."""

from random import Random

import pytest

from kingslayer import workloads
from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.compat.harness.marks import HarmWithTrigger
from kingslayer.harness.findings.bug import AnomalyTraits, Bug
from kingslayer.harness.findings.known import Known
from kingslayer.harness.findings.rates import Rate
from kingslayer.harness.findings.sightings import grouped, sightings_of
from kingslayer.history.verdict import Anomaly, Circumstances, Summary, Verdict, merge
from kingslayer.options.config import RunConfig
from tests.checkers.histories import Did, fault, history


def seen(kind="double grant", requests=(), faults=(), key="cycle1"):
    """Return the sighting of one anomaly of a lock."""
    circumstances = Circumstances(faults=faults, earlier_faults=faults, requests=requests)
    anomaly = Anomaly(checker="", kind=kind, summary="", key=key, circumstances=circumstances)
    (sighting,) = sightings_of(
        RunConfig(system="mine", workload="lock"), Summary(verdict="invalid", anomalies=(anomaly,))
    )
    return sighting


def test_each_promise_is_one_bug_and_no_fault_is_blamed():
    groups = grouped([seen(kind, faults=("kill", "clock")) for kind in ("early grant", "lost early", "double grant")])
    assert [(group.bug.promises, str(group.bug)) for group in groups] == [
        (("lock.exclusion",), "double grant"),
        (("lock.lasts",), "lost early"),
    ]
    assert not groups[0].bug.explains(seen("lost early", faults=("kill",)).traits)


@pytest.mark.parametrize(
    ("reproductions", "trigger"),
    [
        ([(("late release",), ()), (("extend", "late release"), ("pause",))], "after late release"),
        ([(("late extend",), ("power",)), (("extend",), ("pause", "kill"))], "after extend and kill"),
        ([(("late extend", "release"), ())], "after late extend"),
        ([((), ("power",))], "after power"),
        ([((), ("kill",)), ((), ("partition",))], ""),
    ],
)
def test_a_bug_is_narrowed_only_by_what_each_reproduction_had(reproductions, trigger):
    traits = [seen(requests=requests, faults=faults).traits for requests, faults in reproductions]
    bug = Bug.of(traits[0]).narrowed(traits)
    assert bug.trigger == trigger
    assert all(map(bug.explains, traits))
    assert bug.explains(seen("early grant").traits) == (not trigger)


def test_a_released_mark_excuses_no_further_kind():
    released = HarmWithTrigger(promises=("lock.exclusion",), kinds=("double grant",))
    assert [released.explains(seen(kind).traits) for kind in ("double grant", "early grant")] == [True, False]


@pytest.mark.parametrize(
    ("promise", "kind"),
    [("lock.exclusion", "double grant"), ("lock.lasts", "lost early"), ("durability.crash", "lost state")],
)
def test_a_released_mark_excuses_each_view_of_its_harm_after_its_trigger(promise, kind):
    released = HarmWithTrigger(promises=(promise,), kinds=(kind,), faults=("kill",))
    for view in ("double grant", "lost early"):
        assert released.explains(seen(view, faults=("kill",)).traits)
        assert not released.explains(seen(view, faults=("pause",)).traits)
    assert not released.explains(seen("broken fencing", faults=("kill",)).traits)


@pytest.mark.parametrize(("key", "is_excused"), [("cycle1", True), ("lock1", False)])
def test_a_mark_of_lost_state_excuses_no_double_grant_outside_of_scripts(key, is_excused):
    """Every release has reported that as another bug."""
    sighting = seen("double grant", faults=("kill",), key=key)
    for bug in (None, Bug(promises=("durability.crash",), kinds=("lost state",), faults=("kill",))):
        mark = Known("mine", "*", "lost state", bug=bug)
        assert mark.excuses(sighting.traits, sighting.anomaly, sighting.config, history([])) == is_excused


@pytest.mark.parametrize("any_kind", [False, True])
def test_only_a_released_mark_excuses_the_rest_of_its_incident(any_kind):
    late = Circumstances(life_cycles=("release when finished",))
    anomalies = (
        Anomaly(checker="", kind="lost early", summary="", key="k", witness=(1, 2), circumstances=late),
        Anomaly(checker="", kind="revived", summary="", key="k", witness=(2, 3), circumstances=Circumstances()),
        Anomaly(checker="", kind="revived", summary="", key="k", witness=(4, 5), circumstances=Circumstances()),
    )
    bug = Bug(promises=("lock.exclusion",), kinds=("double grant",), life_cycle=late.life_cycles[0], any_kind=any_kind)
    config = RunConfig(system="mine", workload="lock")
    sightings = sightings_of(config, Summary(verdict="invalid", anomalies=anomalies), [Known("mine", "*", bug=bug)])
    assert [bool(sighting.known) for sighting in sightings] == [not any_kind, not any_kind, False]


def test_a_released_mark_of_a_panic_keeps_its_plain_exits():
    released = HarmWithTrigger(
        promises=("cluster.no_crash",), kinds=("panic", "server crashed"), message="no log", place="open"
    )
    assert released.explains(AnomalyTraits("cluster.no_crash", "server crashed", message="code 2", is_plain_exit=True))
    assert not released.explains(AnomalyTraits("cluster.no_crash", "panic", message="another one"))


def test_an_unreported_anomaly_is_shown_if_it_has_another_trigger():
    """The second anomaly during the kill adds nothing."""
    reads = [Did("read", "k", begin=at, end=at + 0.1) for at in (1.2, 1.5, 11)]
    events = history([fault("kill", 1, 2), fault("pause", 10, 12, ["n1"], 1), *reads])
    ends = [op.index for op in events.events if (op.f, op.type) == ("read", "ok")]
    first, *rest = (Anomaly(checker="", kind="stale read", summary="", witness=(end,)) for end in ends)
    shown = with_circumstances(Verdict(status="invalid", anomalies=(first,), unreported=tuple(rest)), events, ())
    assert [anomaly.circumstances.faults for anomaly in shown] == [("kill",), ("pause",)]


@pytest.mark.parametrize(("outcome", "requests"), [("info", ("late release",)), ("ok", ())])
def test_an_earlier_request_without_an_answer_may_lie_within_a_proof(outcome, requests):
    grant = {"token": None, "ttl_s": 5.0}
    released = {"token": None, "held": True} if outcome == "ok" else None
    grants = [Did("try_acquire", "k", {"ttl_s": 5.0}, "ok", grant, at, at + 0.1, at) for at in (1, 10, 11)]
    events = history([*grants, Did("release", "k", None, outcome, released, 2, 3, 1)])
    checkers = workloads.make("lock", {}).checkers()
    anomaly, *_ = with_circumstances(merge(checker.check(events) for checker in checkers), events, checkers)
    assert anomaly.circumstances.requests == requests


def test_the_release_of_an_earlier_victim_is_late_for_the_next_anomaly():
    grant = {"token": None, "ttl_s": 60.0}
    grants = [Did("try_acquire", "k", {"ttl_s": 60.0}, "ok", grant, at, at + 0.1, at) for at in (1, 2, 5)]
    events = history([*grants, Did("release", "k", None, "ok", {"token": None, "held": True}, 3, 4, 1)])
    witness = tuple(op.index for op in events.events if op.process in (2, 5))
    verdict = Verdict(
        status="invalid", anomalies=(Anomaly(checker="", kind="double grant", summary="", key="k", witness=witness),)
    )
    (anomaly,) = with_circumstances(verdict, events, workloads.make("lock", {}).checkers())
    assert anomaly.circumstances.requests == ("late release",)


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
