"""The faults of swarm runs, and the settings that a cluster draws, as data."""

from collections import Counter
from itertools import pairwise

import pytest

from kingslayer.api.system_info import SystemInfo
from kingslayer.harness.cluster.judging.reached import Reached
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import shipped
from kingslayer.nemesis.scenarios.mix import ABSENCES
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig
from tests.checkers.histories import fault, history

SEEDS = range(40)


def planned(seed, missing=(), nodes=3, failover_s=1.0):
    config = RunConfig(system="any", nodes=nodes, nemesis=("swarm",), seed=seed, time_limit_s=40)
    return plan_run(config, missing, failover_s=failover_s)


def test_each_run_has_a_subset_of_the_families_and_all_have_their_turn():
    subsets = [set(families_of(planned(seed))) for seed in SEEDS]
    assert set().union(*subsets) == set(shipped("swarm").families())
    assert all(not subset.isdisjoint(ABSENCES) for subset in subsets)
    assert all(len(subset) < len(shipped("swarm").families()) for subset in subsets)


def test_kills_of_all_nodes_and_full_disks_find_room():
    steps = [step for seed in SEEDS for step in planned(seed).steps]
    assert any((step.kind, step.params.get("target")) == ("kill", "all") for step in steps)
    assert any(step.params.get("trouble") == "full" for step in steps)


def test_the_plan_after_the_measurements_needs_no_further_family():
    for seed in SEEDS:
        drafted = set(families_of(planned(seed)))
        assert set(families_of(planned(seed, FAMILIES.keys() - drafted, failover_s=3))) <= drafted


def test_a_single_server_gets_the_faults_that_it_can_have():
    kinds = {step.kind for seed in SEEDS for step in planned(seed, nodes=1).steps}
    assert {"kill", "pause"} <= kinds
    assert "partition" not in kinds


def test_the_faults_that_stop_a_single_server_never_overlap():
    """Each of them hits the leader. One that meets another is left out, and the burst may then not count."""
    for seed in SEEDS:
        stops = [step for step in planned(seed, nodes=1).steps if step.kind in ("kill", "pause", "power")]
        assert all(earlier.stop_s <= later.start_s for earlier, later in pairwise(stops))


@pytest.mark.parametrize(("every_nth", "status"), [(2, "valid"), (4, "unknown")])
def test_a_burst_counts_if_half_of_its_faults_were_injected(every_nth, status):
    """A fault on the leader may meet another one on that node. Hardly a burst has all its faults."""
    schedule = planned(seed=1)
    first_burst = [step for step in schedule.steps if step.episode == 1]
    injected = [fault(step.kind, step.start_s, step.stop_s, ["n1"], step.fault) for step in first_burst[::every_nth]]
    assert Reached(shipped("swarm").facts, schedule).check(history(injected)).status == status


def test_each_seed_draws_one_of_the_small_values_and_repeats_it():
    info = SystemInfo(small={"snapshots": ("10", "100"), "timeout": "50ms"})
    drawn = [info.drawn_small(seed) for seed in SEEDS]
    assert Counter(values["snapshots"] for values in drawn).keys() == {"10", "100"}
    assert {values["timeout"] for values in drawn} == {"50ms"}
    assert drawn == [info.drawn_small(seed) for seed in SEEDS]
