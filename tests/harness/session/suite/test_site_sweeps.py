"""The suite crashes a server at each of its file operations."""

import pytest

from benchmarks.generated.controls import CONTROLS, play

pytestmark = [pytest.mark.real, pytest.mark.netns]


def test_a_correct_server_is_hit_at_each_site_and_passes(tmp_path):
    """The sweep ends at its first wait in vain, so it has few faults more than there are sites."""
    (control,) = (control for control in CONTROLS if control.mistake == "rewrites-in-place")
    summary = play(control._replace(mistake="none"), 1, tmp_path)

    assert summary.verdict == "valid", summary.reasons
    assert {"write of state.new", "fsync of state.new", "rename of state.new", "fsync of ."} <= summary.sites.keys()
    assert all(summary.sites.values()), summary.sites
    assert len(summary.faults) <= len(summary.sites) + 5


@pytest.mark.timeout(600)
def test_no_further_kill_cures_a_server_that_hangs_after_a_crash(tmp_path):
    """The server hangs only in the first start after the crash."""
    (control,) = (control for control in CONTROLS if control.mistake == "rewrites-in-place")
    summary = play(control._replace(mistake="hangs-on-draft"), 1, tmp_path)

    assert [anomaly.kind for anomaly in summary.anomalies] == ["never recovered"]
