"""A quorum walk on real nodes: crashes beneath slow disks, and partitions above slow links, are all verified."""

from itertools import combinations

import pytest

from tests.support.real.judged import judged, latest

pytestmark = pytest.mark.real


@pytest.mark.parametrize(
    "backend", [pytest.param(name, marks=getattr(pytest.mark, name)) for name in ("netns", "docker")]
)
def test_an_episode_of_the_walk_has_verified_faults_that_overlap(tmp_path, backend):
    """The servers never stop for good, so the run is valid."""
    words = ("--nodes=3", f"--backend={backend}", "--nemesis=quorum-walk", "--rate=50", "--seed=1")
    judged(tmp_path, "coordinator", *words, limit_s=2)
    faults = latest(tmp_path).history().faults
    pairs = {frozenset((a.kind, b.kind)) for a, b in combinations(faults, 2) if b.inject_ns < a.heal_ns}
    assert all(fault.verified for fault in faults)
    assert {frozenset(("packets", "partition")), frozenset(("disk", "partition")), frozenset(["partition"])} <= pairs
