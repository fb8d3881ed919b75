"""The advice and the marks that follow from the smallest freedom."""

import pytest

from benchmarks.generated.weaker import entries_in
from kingslayer import Anomaly, RunConfig
from kingslayer.contract.blame import Charge, advice
from kingslayer.contract.terms import Contract
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.sightings import grouped, sightings_of
from kingslayer.history.verdict import Circumstances
from kingslayer.promises import cluster
from kingslayer.reports.failure import ADVICE
from tests.contract.behaviours import FAULTS, advised, early_ends, end, judged, played, struck, take
from tests.contract.test_freedoms import stuck_after
from tests.wording import gives

BY_THE_CLOCK = [f"lock.{name} under clock" for name in ("exclusion", "expiry", "lasts")]
RESTARTS = {"kill", "stop", "power"}


def seen_by_rival(*faults, key="k"):
    return [take("lock", 1, 1, key=key), *faults, take("lock", 2, 8, key=key)]


def seen_by_holder(*faults):
    return [take("lock", 1, 1), *faults, end("lock", 1, 8, ok=False)]


def seen_by_kept_hold(*faults):
    return seen_by_rival(*faults, key="kept-hold1")


def token_reset(fault, **details):
    grants = [take("lock", at_s, at_s, key="t", ttl_s=1, token=1) for at_s in (100, 105)]
    return [*grants, struck(fault, 102, **details)]


@pytest.mark.parametrize(
    ("frees_at", "without"),
    [
        ({"power"}, ["durability.power"]),
        ({"stop"}, early_ends("lock", "process")),
        ({"burst"}, early_ends("lock", "pause")),
        ({"partition"}, early_ends("lock", "partition")),
        (RESTARTS, early_ends("lock", "restart")),
        ({"kill", "pause"}, early_ends("lock", "pause, restart")),
        ({"clock", "power"}, ["durability.power", *BY_THE_CLOCK]),
    ],
)
def test_the_advice_names_only_the_faults_that_matter(frees_at, without):
    """Each run has one kind of fault, as after `shrink`."""
    runs = [sightings(played("lock", [fault], frees_at)) for fault in FAULTS]
    assert entries_in(advice(seen.charge for run in runs for seen in run)) == without


def test_an_earlier_fault_is_a_suspect_too():
    """It may have broken the server, which only the later fault shows."""
    done = [struck("admin", 1), take("lock", 1, 10), struck("partition", 12), take("lock", 2, 18)]
    summary = judged("lock", done)
    assert "several faults fit (admin, partition)" in summary.reasons[-1]
    assert "without" not in summary.reasons[-1]
    assert {anomaly.circumstances.blamed for anomaly in summary.anomalies} == {(1, 12)}


@pytest.mark.parametrize("seen", [seen_by_rival, seen_by_holder, seen_by_kept_hold])
def test_the_advice_does_not_depend_on_who_noticed(seen):
    assert advised("lock", seen(struck("kill", 2))) == early_ends("lock", "restart")

    assert advised("lock", seen(struck("clock", 2))) == advised("lock", stuck_after("clock")) == BY_THE_CLOCK


@pytest.mark.parametrize("seen", [seen_by_rival, seen_by_holder, seen_by_kept_hold])
def test_the_advice_names_all_faults_that_fit_and_offers_no_line(seen):
    """A line about the wrong fault would hide the bug."""
    summary = judged("lock", seen(struck("clock", 2), struck("power", 5)))
    assert "several faults fit (clock, power)" in summary.reasons[-1]
    assert "without" not in summary.reasons[-1]
    assert entries_in(summary.reasons[-1]) == []
    assert {anomaly.circumstances.blamed for anomaly in summary.anomalies} == {(2, 5)}


def test_crash_points_with_a_kill_and_a_power_cut_are_two_suspects():
    def crash(at_s, action):
        return struck("crash-point", at_s, effects=["restarts"], hits={"n1": {"action": action}})

    summary = judged("lock", seen_by_rival(crash(2, "power"), crash(5, "kill")))
    assert "several faults fit (kill, power)" in summary.reasons[-1]
    assert advised("lock", seen_by_rival(crash(2, "power"), crash(5, "power"))) == ["durability.power"]


def test_a_line_covers_only_the_anomalies_whose_fault_is_certain():
    done = [*seen_by_rival(struck("pause", 2)), *token_reset("clock"), struck("power", 103)]
    assert advised("lock", done) == early_ends("lock", "pause")
    assert gives(judged("lock", done).reasons[-1], "other anomalies", "(clock, pause, power)")


@pytest.mark.parametrize(
    ("done", "without"),
    [
        (token_reset("kill"), ["lock.tokens under restart"]),
        (token_reset("clock"), ["lock.tokens under clock"]),
        ([*token_reset("clock"), *seen_by_rival(struck("clock", 2))], [*BY_THE_CLOCK, "lock.tokens under clock"]),
        (
            [*seen_by_rival(struck("kill", 2)), *token_reset("stop")],
            ["durability.crash under restart", "durability.power"],
        ),
        (stuck_after("kill"), ["lock.expiry under restart"]),
        ([*seen_by_rival(struck("kill", 2)), *token_reset("kill")], ["durability.crash", "durability.power"]),
        (
            [*seen_by_rival(struck("power", 2)), *token_reset("kill")],
            ["durability.power", "lock.tokens under restart"],
        ),
        ([*seen_by_rival(struck("partition", 2)), *token_reset("partition")], ["durability.crash under partition"]),
        (
            [*seen_by_rival(struck("partition", 2)), *token_reset("kill", target="leader")],
            ["durability.crash under failover", "durability.power under failover"],
        ),
    ],
)
def test_a_loss_of_state_is_blamed_only_if_nothing_smaller_explains_all(done, without):
    assert advised("lock", done) == without
    assert advised("lock", done, without) == []


def test_a_race_stays_red_under_the_line_for_another_anomaly():
    done = [*seen_by_rival(), *token_reset("kill")]
    assert advised("lock", done) == ["lock.tokens under restart"]
    assert [anomaly.kind for anomaly in judged("lock", done, advised("lock", done)).anomalies] == ["double grant"]


def test_a_power_cut_after_a_kill_gets_no_line_of_its_own():
    """The kill may have caused what the power cut shows."""
    done = [*seen_by_rival(struck("kill", 2)), *token_reset("power")]
    assert advised("lock", done) == early_ends("lock", "restart")


def test_lost_data_after_a_crash_needs_both_promises_of_durability():
    """A power cut loses whatever a kill loses."""
    lost = Anomaly(checker="", kind="lost state", summary="", circumstances=Circumstances(occasions=("kill", "crash")))
    assert entries_in(advice([Charge("durability.crash", lost, Contract())])) == [
        "durability.crash",
        "durability.power",
    ]


def charge(promise, kind, *faults, contract=None):
    circumstances = Circumstances(faults=faults, occasions=faults)
    return Charge(
        promise, Anomaly(checker="", kind=kind, summary="", circumstances=circumstances), contract or Contract()
    )


@pytest.mark.parametrize("faults", [(), ("partition",), ("clock", "power")])
@pytest.mark.parametrize(
    ("promise", "kind"),
    [
        *(("cluster.no_crash", kind) for kind in cluster.NO_CRASH.broken_by),
        ("register.linearizable", "value never written"),
        ("tasks.no_phantoms", "phantom task"),
        ("queue.delivery", "never enqueued"),
        ("test.assertions", "failed test"),
    ],
)
def test_a_crash_or_a_value_that_nobody_wrote_gets_no_advice(promise, kind, faults):
    assert advice([charge(promise, kind, *faults)]) == ""


@pytest.mark.parametrize(
    ("promise", "kind"),
    [
        ("lock.exclusion", "double grant"),
        ("election.exclusion", "two leaders at once"),
        ("tasks.exclusion", "double claim"),
        ("register.linearizable", "lost update"),
        ("seat.one", "seat.one broken"),
    ],
)
def test_a_race_is_a_design_only_at_a_fault(promise, kind):
    assert advice([charge(promise, kind)]) == ""
    assert advice([charge(promise, kind), charge(promise, kind, "partition")]) == ""
    assert entries_in(advice([charge(promise, kind, "partition")])) == [f"{promise} under partition"]


def test_a_common_design_gets_its_line_without_a_fault_unless_the_line_would_hide_a_bug():
    stale = charge("register.linearizable", "stale read")
    assert entries_in(advice([stale, charge("cluster.no_crash", "panic")])) == ["register.linearizable"]
    assert advice([stale, charge("register.linearizable", "value never written")]) == ""

    unfenced = charge("tasks.fenced_reports", "double claim", contract=Contract("task-claim"))
    assert entries_in(advice([unfenced])) == ["tasks.fenced_reports"]


def test_a_server_that_may_only_be_slow_hears_of_failover_s_first():
    line = advice([charge("cluster.availability", "outage", "pause")])
    assert entries_in(line) == ["cluster.availability under pause"]
    assert line.index("failover_s") < line.index("without")

    line = advice([charge("cluster.availability", "outage")])
    assert gives(line, ADVICE, "failover_s")
    assert entries_in(line) == []
    assert "failover_s" not in advice([charge("register.linearizable", "stale read")])


def sightings(done):
    return sightings_of(RunConfig(system="mine", workload="lock"), judged("lock", done))


def explains(bug, done):
    return all(bug.explains(sighting.traits) for sighting in sightings(done))


def test_the_mark_of_a_clock_bug_hides_no_restart_bug():
    (marked,) = grouped(sightings(stuck_after("clock")))
    assert explains(marked.bug, seen_by_rival(struck("clock", 2)))
    assert not explains(marked.bug, stuck_after("kill"))


def test_a_forgetful_server_has_one_bug_whichever_test_meets_it():
    (marked,) = grouped(sightings(played("lock", FAULTS, RESTARTS)))
    assert explains(marked.bug, seen_by_kept_hold(struck("power", 2)))
    assert not explains(marked.bug, seen_by_rival())
    assert marked.bug.promises == ("lock.exclusion", "lock.lasts")


@pytest.mark.parametrize("fault", ["clock", "kill"])
def test_a_released_mark_of_lost_state_still_matches(fault):
    """It named the power cut of its run, whatever had ended the kept hold."""
    released = Bug(promises=("durability.power",), kinds=("lost state",), any_kind=True)
    assert explains(released, [*seen_by_kept_hold(struck(fault, 2)), struck("power", 20)])
    assert not explains(released, seen_by_kept_hold(struck(fault, 2)))
