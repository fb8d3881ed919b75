"""The cases of a test that runs for each workload: which faults each run gets."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.harness.cluster.configure import in_turn_s
from kingslayer.harness.session.suite.mixes import CORE_FAMILIES, MIX_SIZE, mixes
from kingslayer.options.config import RunConfig
from tests.core_workloads import CORE_WORKLOADS

WORKLOADS = ["register", "set", "append"]
FAMILIES = [f"family{number}" for number in range(10)]


@pytest.mark.parametrize("families", [1, 2, 3, 4, 9, 10])
@pytest.mark.parametrize("workloads", [1, 2, 3])
def test_mixes_cover_every_family(workloads: int, families: int) -> None:
    """Each workload has a case, no family comes twice in one run, and each family comes in some run."""
    cases = mixes(WORKLOADS[:workloads], FAMILIES[:families], seed=1)
    assert list(cases) == [workload for workload, _ in cases.values()] == WORKLOADS[:workloads]
    runs = [faults.split(",") for _, faults in cases.values()]
    assert {name for run in runs for name in run} == set(FAMILIES[:families])
    for run in runs:
        assert len(run) == len(set(run)) >= min(families, MIX_SIZE)


def test_the_seed_fills_up_small_mixes() -> None:
    """The same seed gives the same mixes, and other seeds give others."""
    assert mixes(WORKLOADS, FAMILIES, seed=1) == mixes(WORKLOADS, FAMILIES, seed=1)
    assert len({str(mixes(WORKLOADS, FAMILIES, seed)) for seed in range(5)}) == 5


@given(st.dictionaries(st.sampled_from([*CORE_WORKLOADS, "set", "bank"]), st.integers(), min_size=1))
def test_shards_with_their_own_seeds_cover_what_one_session_covers(seeds):
    """Each core workload meets each core family, and every other family is injected."""
    families = [*FAMILIES, *CORE_FAMILIES]
    dealt = {name: {*mixes([*seeds], families, seed)[name][1].split(",")} for name, seed in seeds.items()}
    assert set().union(*dealt.values()) == {*families}
    assert all(dealt[name] >= {*CORE_FAMILIES} for name in seeds.keys() & CORE_WORKLOADS)


def test_nothing_to_mix() -> None:
    """Without families a run has no faults, and without workloads there is no run."""
    assert mixes(["lock"], [], seed=1) == {"lock": ("lock", "none")}
    assert mixes([], FAMILIES, seed=1) == {}


@pytest.mark.parametrize(
    ("limit_s", "families", "interval_s"), [(10, 1, 3.333), (10, 3, 2.5), (10, 10, 2), (0.3, 3, 0.1)]
)
def test_interval(limit_s: float, families: int, interval_s: float) -> None:
    """Each family gets its turn, unless the faults would be too short; at least two faults come."""
    config = RunConfig(system="memory", time_limit_s=limit_s, nemesis=tuple(FAMILIES[:families]))
    assert in_turn_s(config) == interval_s
