"""Published bugs of etcd that need progress notifications, or work on a full disk. Each is gone in a later release."""

import pytest

from tests.support.real.judged import judged, scheduled, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]
WORDS = ("--nodes", "1", "--backend", "netns", "--rate", "100", "--seed", "1", "--workload", "watch")


def test_a_progress_notification_overtakes_changes_only_in_the_old_release(tmp_path):
    """The new release sends notifications, too."""
    words = (*WORDS, "--nemesis", "none", "--option", "progress=yes")
    _, old = judged(tmp_path, "etcd:3.5.1", *words, limit_s=4, verdicts=("invalid",))
    assert any("progress" in each["summary"] for each in old["anomalies"])

    def is_notified(summary):
        return '"progress":[[' in (tmp_path / summary["store"] / "history.jsonl").read_text()

    judged(tmp_path, "etcd:3.5.30", *words, limit_s=4, shows=is_notified)


def test_a_defragmentation_on_a_full_disk_ends_only_the_old_release(tmp_path):
    """The fault asks for it while the disk is full."""
    params = {"target": "one", "nodes": ["n1"], "trouble": "full", "during": "defragment"}
    words = (*WORDS, *scheduled(tmp_path, {"kind": "disk", "start_s": 1, "stop_s": 3, "params": params}))
    _, old = judged(tmp_path, "etcd:3.5.16", *words, limit_s=4, verdicts=("invalid",))
    assert any("nil pointer" in each["summary"] for each in old["anomalies"])
    _, new = judged(tmp_path, "etcd:3.5.30", *words, limit_s=4, shows=verified(1))
    assert "failed to defragment" in (tmp_path / new["store"] / "nodes/n1/server.log").read_text()
