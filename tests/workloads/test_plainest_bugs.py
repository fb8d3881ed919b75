"""The servers of Get started, each with one changed line, in the life cycles on a real node."""

import pytest

from tests import inner
from tests.support.real.judged import COMMAND, judged

pytestmark = [pytest.mark.real, pytest.mark.netns]

PUT_BACK = "UPDATE tasks SET token = NULL, expiry = 0"
COMPLETE = '    """Remove a task."""\n'
IDEMPOTENT = '    if not database.execute("SELECT 1 FROM tasks WHERE id = ?", [id]).fetchone():\n        return 1\n'


def summary_of(folder, kind, *changes, verdict):
    inner.run([COMMAND, "new", "system", "plain", "--kind", kind], cwd=folder, check=True, capture_output=True)
    server = folder / "plain/plain_server.py"
    for old, new in changes:
        assert old in server.read_text()
        server.write_text(server.read_text().replace(old, new))
    words = ("--backend=netns", "--nodes=1", "--seed=1", "--nemesis=none", "--rate=100", "--option=cycles=all")
    return judged(server.parent, "kingslayer.toml", *words, limit_s=3, verdicts=(verdict,)).summary


@pytest.mark.parametrize(
    ("kind", "change", "anomaly"),
    [
        ("lock", ('delete = "DELETE FROM locks', 'delete = "UPDATE locks SET owner = NULL'), "not freed"),
        ("tasks", (PUT_BACK, "DELETE FROM tasks"), "lost task"),
        # A stall of the machine restarts the limit on which these two rest.
        pytest.param("lock", ("expiry > ?", "0 < ?"), "late expiry", marks=pytest.mark.soak),
        pytest.param("tasks", (PUT_BACK, "UPDATE tasks SET token = NULL"), "task withheld", marks=pytest.mark.soak),
    ],
)
def test_a_request_without_its_effect_is_found(tmp_path, kind, change, anomaly):
    """Each of these requests gets the answer that its client hopes for."""
    summary = summary_of(tmp_path, kind, change, verdict="invalid")
    assert anomaly in {found["kind"] for found in summary["anomalies"]}


def test_an_idempotent_completion_is_correct(tmp_path):
    """The description needs no key for it."""
    fresh_ids = ("INTEGER PRIMARY KEY", "INTEGER PRIMARY KEY AUTOINCREMENT")
    assert summary_of(tmp_path, "tasks", (COMPLETE, IDEMPOTENT), fresh_ids, verdict="valid")["verdict"] == "valid"


def test_errors_for_former_holders_are_quoted(tmp_path):
    """The run is valid, because probes show that those requests change nothing."""
    change = ("answer else 409", 'answer else 409 if self.path == "/acquire" else 500')
    summary = summary_of(tmp_path, "lock", change, verdict="valid")
    assert any("release" in reason and "500" in reason for reason in summary["reasons"])
