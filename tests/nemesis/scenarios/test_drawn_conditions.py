"""Conditions as data: their words, the pairwise series, and the faults that they become."""

import itertools
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.changes import smaller
from kingslayer.harness.cluster.planning.conditions import PAIRWISE_EPISODES, with_drawn_conditions
from kingslayer.nemesis.scenarios.conditions import (
    FAMILY_OF,
    NOT_IN_SERIES,
    WORDS,
    Conditions,
    draw,
    few_at_a_time,
    pairwise,
)
from kingslayer.nemesis.schedule.overlap import first_conflict
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.nemesis.schedule.script_faults import line_of, plan_script
from kingslayer.options.config import RunConfig

ANY_CONDITIONS = st.builds(
    Conditions,
    **{name: st.sampled_from(words if name == "target" else ["", *words]) for name, words in WORDS.items()},
)


def config(conditions, scenario="leader-under-fire", nodes=5):
    options = {"conditions": str(conditions)}
    return RunConfig(system="coordinator", nemesis=(scenario,), nodes=nodes, time_limit_s=1, options=options)


def drawn(config, missing=()):
    return with_drawn_conditions(config, missing, has_leader=True).options["conditions"].split("/")


@given(
    ANY_CONDITIONS,
    st.integers(3, 7),
    st.sampled_from([0.75, 1.37, 60]),
    st.sets(st.sampled_from(sorted({*FAMILY_OF.values(), "packets"} - {"partition", "grow"}))),
)
def test_any_conditions_fit_together(conditions, nodes, failover_s, missing):
    """Each has its fault, no two faults conflict, and none is of a family that the run lacks."""
    needed = conditions.consistent().fitted(nodes, missing).families()
    if needed:
        scenario = "quorum-walk" if conditions.target == "walk" else "leader-under-fire"
        schedule = plan_run(config(conditions, scenario, nodes), missing, failover_s=failover_s)
        assert {*needed} <= {*families_of(schedule)}
        assert missing.isdisjoint(families_of(schedule))
        assert first_conflict(schedule.steps) is None


def test_lengths_are_in_the_units_of_the_system():
    """A brief absence ends before a failover, a plain one after it, and a long one after a time to live more."""
    steps = plan_run(config("alone+brief/alone/alone+long"), failover_s=4, hold_s=30).steps
    brief, plain, long = (step.stop_s - step.start_s for step in steps)
    assert brief < 4 / 1.5
    assert 4 < plain < 8
    assert long == pytest.approx(plain + 30, abs=0.01)


@pytest.mark.parametrize(("word", "skewed"), [("ahead", ["n2", "n3", "n4", "n5"]), ("behind", ["n1"])])
def test_clocks_differ_throughout_the_failover(word, skewed):
    """The skew begins before the leader dies, and ends after it has returned."""
    clock, kill = plan_run(config(f"killed+{word}")).steps
    assert clock.params["nodes"] == skewed
    assert clock.start_s < kill.start_s < kill.stop_s < clock.stop_s


def test_consecutive_numbers_go_on_to_pairs_that_have_not_met():
    """From any start, no episode is repeated before each pair of conditions has met."""
    length = len(pairwise("leader", 5, frozenset()))
    runs = [drawn(config(number)) for number in range(77, 78 + length // PAIRWISE_EPISODES)]
    episodes = [draw(text, "", Random(0)) for text in itertools.chain(*runs)]
    met = set().union(*(episode.pairs() for episode in episodes))
    values = [{*words} - NOT_IN_SERIES for name, words in WORDS.items() if name != "target"]
    assert len({*episodes}) == length < 40
    pairs = {pair for both in itertools.combinations(values, 2) for pair in itertools.product(*both)}
    assert pairs - met == {("large", word) for word in {*WORDS["members"]} - NOT_IN_SERIES}


def test_a_run_stores_only_what_its_cluster_can_have():
    """A replay of the stored words draws nothing anew. A single node restarts, and keeps a scenario's preset."""
    stored = drawn(config("yes"), ["clock", "kill"])
    assert {"ahead", "behind", "killed"}.isdisjoint("+".join(stored).split("+"))
    assert drawn(config("/".join(stored))) == stored
    assert drawn(config("yes", "large-log", nodes=1)) == ["leader+large+restart"]
    assert drawn(config("yes", nodes=1)) == ["yes"]


@pytest.mark.parametrize(
    "text", ["lnog", "brief+long", "alone|long", "walk", "long", "/".join(["alone"] * 101)], ids=len
)
def test_wrong_conditions_are_refused(text):
    """They are unknown, contradict each other or the scenario, make no fault, or are too many."""
    with pytest.raises(UsageError):
        plan_run(with_drawn_conditions(config(text), (), has_leader=True))


def test_shrinking_tries_less_of_each_condition():
    """It drops the skew, halves the growth, shortens the absence, and cuts the leader off alone."""
    run = config("minority+long+ahead+large")
    steps = plan_run(run, hold_s=30).steps
    tried = [{step.kind: step for step in reduction.case.steps} for reduction in smaller(Case(run, steps))]
    partitions = [kinds["partition"] for kinds in tried if "partition" in kinds]
    assert any(kinds.keys() == {"partition", "grow", "idle"} for kinds in tried)
    assert any(kinds["grow"].params["mib"] < 2 for kinds in tried if "grow" in kinds)
    assert any(step.stop_s - step.start_s < 20 for step in partitions)
    assert any(step.params["shape"] == "one" for step in partitions)


def test_a_shrunk_script_keeps_the_leader_in_its_minority():
    """With a drawn order, most runs of the case would leave the leader its majority. The case may have no scenario."""
    run = config("minority+long")
    (partition,) = plan_run(run).steps
    for seed in range(5):
        (again,) = plan_script((line_of(partition, 5),), run.node_names(), Random(seed)).steps
        assert again.params["order"] == partition.params["order"]
    assert drawn(replace(run, nemesis=())) == ["minority+long"]


def test_faults_that_excuse_anomalies_come_last_and_stay_out_of_a_walk():
    """A later wrong clock would excuse a lock that an earlier fault has left stuck."""

    def skewed(scenario, withdrawn):
        fitted = with_drawn_conditions(config("yes", scenario), (), has_leader=True, withdrawn=withdrawn)
        return ["ahead" in text or "behind" in text for text in fitted.options["conditions"].split("/")]

    assert skewed("leader-under-fire", ())[-1] is False
    assert skewed("leader-under-fire", {"clock"})[-3:] == [False, True, True]
    assert (skewed("quorum-walk", ()), skewed("quorum-walk", {"clock"})) == ([False, True], [False, False])


def test_a_night_meets_each_pair_of_conditions_in_small_episodes():
    """Another seed draws other episodes, with other sizes."""
    length = len(few_at_a_time("leader", 5, frozenset(), 0))
    texts = [text for number in range(77, 78 + length // PAIRWISE_EPISODES) for text in drawn(config(f"few-{number}"))]
    episodes = [draw(text, "", Random(0))._replace(target="", scale="") for text in texts]
    assert {len([*filter(None, episode)]) for episode in episodes} == {2, 3, 4}

    values = [words for name, words in WORDS.items() if name not in ("target", "scale")]
    pairs = {pair for both in itertools.combinations(values, 2) for pair in itertools.product(*both)}
    unmet = pairs.difference(*(episode.pairs() for episode in episodes))
    impossible = {("abandoned", word) for name in ("size", "members", "catch_up") for word in WORDS[name]}
    impossible |= {(shape, "interrupted") for shape in WORDS["shape"]}
    impossible |= {("interrupted", word) for word in WORDS["catch_up"]}
    assert unmet == impossible
    assert drawn(config("few-1077")) != drawn(config("few-77"))


def test_varied_episodes_draw_their_sizes():
    def offset_ms(text, seed):
        return plan_run(replace(config(text), seed=seed)).steps[0].params["offset_ms"]

    assert len({offset_ms("killed+ahead", seed) for seed in range(9)}) == 1
    assert len({offset_ms("killed+ahead+varied", seed) for seed in range(9)}) > 2


def test_a_relayed_catch_up_leaves_the_target_one_partner_at_a_time():
    """The leader first collects requests alone. Each cut is in place before the last one heals, so nothing commits."""
    steps = plan_run(config("leader+alone+large+relayed", nodes=3)).steps
    assert [step.kind for step in steps[:5]] == ["grow", "packets", "kill", "grow", "partition"]
    assert steps[2].params["nodes"] == ["n2", "n3"]
    assert steps[3].params["burst"]
    assert steps[3].stop_s < steps[2].stop_s

    cuts = [step for step in steps if step.kind == "partition"]
    assert [cut.params["order"][:2] for cut in cuts[1:]] == [["n1", "n2"], ["n1", "n3"], ["n1", "n2"]]
    assert all(later.start_s < earlier.stop_s for earlier, later in itertools.pairwise(cuts))


@pytest.mark.parametrize(("shape", "nodes"), [("", {"n1", "n2", "n3"}), ("killed", {"n1"})])
def test_a_sweep_crashes_all_nodes_or_follows_the_catch_up_of_its_target(shape, nodes):
    steps = plan_run(config(f"leader+{shape}+each-site", nodes=3)).steps
    assert {node for step in steps if step.params.get("site") == "new" for node in step.params["nodes"]} == nodes
    assert any(step.params.get("once_serving") for step in steps) == (not shape)  # a catch-up comes before serving


def test_a_joining_node_meets_a_large_state():
    steps = plan_run(config("leader+large+rejoins")).steps
    removal, growth = (next(step for step in steps if step.kind == kind) for kind in ("membership", "grow"))
    assert removal.start_s < growth.start_s < growth.stop_s < removal.stop_s


def test_an_abandoned_leader_keeps_running_while_its_quorum_is_dead():
    (kill,) = plan_run(config("abandoned")).steps
    assert (kill.kind, kill.params["nodes"], kill.write_within_s) == ("kill", ["n2", "n3", "n4", "n5"], 0)


@pytest.mark.parametrize(("word", "is_first"), [("returns-first", True), ("returns-last", False)])
def test_after_a_crash_of_all_the_leader_returns_first_or_last(word, is_first):
    leader, others = plan_run(config(word)).steps
    assert (leader.params["nodes"], len(others.params["nodes"])) == (["n1"], 4)
    assert others.start_s < leader.stop_s
    assert (leader.stop_s < others.stop_s) == is_first


@pytest.mark.parametrize(("target", "hit"), [("leader", ["n1"]), ("follower", ["n5"])])
def test_an_absence_hits_its_target(target, hit):
    """The first node stands for the leader."""
    (kill,) = plan_run(config(f"{target}+killed")).steps
    assert kill.params["nodes"] == hit


@pytest.mark.parametrize(("target", "hit"), [("leader", ["n1"]), ("follower", ["n2", "n3", "n4", "n5"])])
def test_a_disk_recovers_under_the_running_server(target, hit):
    """A restart would hide that its memory and its disk disagree."""
    disk, _ = plan_run(config(f"{target}+full")).steps
    assert (disk.params["heal"], disk.params["nodes"]) == ("live", hit)


@pytest.mark.parametrize(("word", "runs_on"), [("runs-on", True), ("replaced", False)])
def test_a_removed_server_runs_on_only_if_the_condition_says_so(word, runs_on):
    (removal,) = plan_run(config(word)).steps
    assert removal.params.get("runs_on", False) is runs_on


@pytest.mark.parametrize(
    ("conditions", "nodes"),
    [
        ("follower+killed+large+crashes+leads", 5),
        ("alone+orphaned+behind+restart", 5),
        ("minority+barely+replaced+slow+ahead", 5),
        ("several+transfer", 5),
        ("paused+failed+compaction", 3),
        ("one-way+full", 3),
        ("stopped+brief", 3),
        ("slow", 1),
        ("walk+long+ahead", 3),
    ],
)
def test_conditions_keep_their_faults(conditions, nodes, snapshot):
    """Stored runs and cases name their faults by these words."""
    scenario = "quorum-walk" if conditions.startswith("walk") else "leader-under-fire"
    steps = plan_run(config(conditions, scenario, nodes)).steps
    lines = [
        f"{step.start_s:.2f}-{step.stop_s:.2f} {step.kind} {step.params} write after {step.write_s}"
        for step in steps
        if step.episode == steps[0].episode
    ]
    assert lines == snapshot


def test_a_sweep_begins_with_the_join_and_then_has_all_members():
    removal, *crashes = plan_run(config("leader+rejoins+each-site")).steps

    assert removal.params["crashes_joiner"] > 0
    assert crashes
    assert all(crash.start_s >= removal.stop_s for crash in crashes)


def test_the_leader_is_killed_or_cut_off_after_a_removal_has_begun():
    plans = [plan_run(replace(config("leader+paused+interrupted"), seed=seed)).steps for seed in range(8)]
    assert {absence.kind for _, _, absence in plans} == {"kill", "partition"}

    for slow, removal, absence in plans:
        leader, *_ = absence.params.get("nodes") or absence.params["order"]
        assert (slow.kind, slow.params["order"][0], leader) == ("packets", "n1", "n1")
        assert slow.start_s < removal.start_s < absence.start_s < slow.stop_s < absence.stop_s < removal.stop_s
        assert 1000 * (absence.start_s - removal.start_s) >= 2 * slow.params["delay_ms"]
