"""How bugs are told apart, and when luck is ruled out."""

from random import Random

import pytest

from kingslayer import workloads
from kingslayer.api.errors import UsageError
from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.checkers.every_run.crashes import Crash
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.known import Known, read_known
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.bugs.sightings import grouped, sightings_of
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


@pytest.mark.parametrize(("occasions", "is_explained"), [(("clock",), True), (("pause",), False), ((), False)])
def test_a_bug_that_needs_an_occasion_explains_no_anomaly_without_it(occasions, is_explained):
    traits = AnomalyTraits("lock.exclusion", "double grant", Circumstances(occasions=occasions))
    assert Bug(promises=("lock.exclusion",), under="clock").explains(traits) == is_explained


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


@pytest.mark.parametrize("kind", ["double grant", "early grant", "lost early"])
def test_a_mark_that_lists_its_kinds_excuses_no_other_view_of_that_harm(kind):
    bug = Bug(promises=("lock.exclusion",), kinds=("double grant",), faults=("kill",))
    assert bug.explains(seen(kind, faults=("kill",)).traits) == (kind == "double grant")


@pytest.mark.parametrize(("conditions", "is_excused"), [({}, False), ({"workloads": ("lock",)}, True)])
def test_an_entry_with_only_a_kind_excuses_nothing_and_is_named(conditions, is_excused):
    mark = Known("mine", "*", "double grant", source="known.toml", **conditions)
    unmarked = seen()
    (sighting,) = sightings_of(unmarked.config, unmarked.summary, [mark])
    assert (sighting.known == mark, "known.toml" in sighting.why_unexcused) == (is_excused, not is_excused)


EXIT = "ended with code 1: no error was logged"
WITH_FRAMES = Crash("panic: no log", ("open", "main"))
WITHOUT_FRAMES = Crash(EXIT, last_lines=("wal checksum mismatch", "ended with code 1"))


@pytest.mark.parametrize(
    ("crash", "conditions", "is_too_wide"),
    [
        (WITHOUT_FRAMES, {"cause": EXIT}, True),
        (WITHOUT_FRAMES, {"cause": EXIT, "last_lines": WITHOUT_FRAMES.last_lines}, False),
        (WITH_FRAMES, {}, True),
        (WITH_FRAMES, {"message": "panic: no log"}, True),
        (WITH_FRAMES, {"cause": "panic: no log", "place": "open"}, True),
        (WITH_FRAMES, {"trace": ("open", "main")}, True),
        (WITH_FRAMES, {"cause": "panic: no log", "trace": ("open", "main")}, False),
        (Crash("panic: no log"), {"cause": "panic: no log"}, True),
        (Crash("panic: no log"), {"cause": "panic: no log", "place": "open"}, False),
    ],
)
def test_the_mark_of_a_crash_needs_all_that_identifies_it(crash, conditions, is_too_wide):
    """Each of these marks still recognizes the crash, so its case can be replayed."""
    traits = AnomalyTraits("cluster.no_crash", "panic", message="panic: no log", place="open", crash=crash)
    bug = Bug(promises=("cluster.no_crash",), **conditions)
    assert bug.explains(traits)
    assert Known("mine", "*", bug=bug).is_too_wide_for(traits) == is_too_wide
    assert not Bug.of(traits).is_too_wide_for(traits)


@pytest.mark.parametrize(("logged", "is_too_wide"), [("no log", False), (".*", True), ("", True)])
def test_an_entry_may_name_a_crash_by_its_line(logged, is_too_wide):
    traits = AnomalyTraits("cluster.no_crash", "panic", place="open", crash=WITH_FRAMES)
    assert Known("mine", "*", "panic", place="open", logged=logged).is_too_wide_for(traits) == is_too_wide


@pytest.mark.parametrize("line", ['aftr = ["partition"]', 'source = "x"', "bug = { promisses = [] }", "bug = {}"])
def test_an_entry_with_an_unknown_key_or_an_empty_bug_is_refused(tmp_path, line):
    (tmp_path / "known.toml").write_text(f'[[finding]]\nsystem = "a"\nversion = "1"\nkind = "stale read"\n{line}')
    with pytest.raises(UsageError, match="known"):
        read_known(tmp_path / "known.toml")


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
