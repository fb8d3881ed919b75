"""The scenarios with failpoints, which virtual time cannot play, on real processes."""

import pytest

from tests.support.real.judged import judged

pytestmark = [pytest.mark.real, pytest.mark.netns]


@pytest.mark.parametrize(
    ("system", "nodes", "scenario", "family"),
    [
        ("coordinator", 1, "crash-loop", "crash-point"),
        ("coordinator", 3, "crash-in-catch-up", "lag"),
        ("etcd", 1, "crashes-in-functions", "function-point"),
    ],
)
def test_a_correct_server_passes_several_failpoints_in_a_row(system, nodes, scenario, family, tmp_path):
    def has_several(summary):
        return sum(fault["verified"] for fault in summary["faults"] if fault["kind"] == family) >= 2

    words = ["--backend=netns", f"--nodes={nodes}", f"--nemesis={scenario}", "--rate=100", "--seed=1"]
    judged(tmp_path, system, *words, limit_s=7 if nodes == 1 else 3, shows=has_several)
