"""Input past a limit gets a clear refusal or an unknown verdict, and never a crash or a wait without end."""

import io
import json
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from random import Random

import pytest

from kingslayer.addons.histories.check import check, export
from kingslayer.addons.ssh.hosts import read_hosts
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.coordinator.machine.tasks import TaskTable
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.known import Known, add_known, read_known
from kingslayer.harness.run.signals import deadline
from kingslayer.harness.session.record import RecordedTest
from kingslayer.harness.session.sources.night_file import NightFile, read_toml
from kingslayer.harness.session.views import files as formats
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.nemesis.schedule import file, language, overlap
from kingslayer.nemesis.schedule.plan import Phase, plan
from kingslayer.options import limits
from kingslayer.reports.text import explain
from kingslayer.text import progress
from kingslayer.text.terminal import say
from tests.harness.session.records import night_of
from tests.wording import gives

NODES = ["n1", "n2", "n3"]
SETTINGS = Path(__file__).parents[2] / "data" / "settings"


def history(folder, *events):
    names = ("process", "type", "f", "value")
    maps = ({"index": at, "time": at} | dict(zip(names, event, strict=True)) for at, event in enumerate(events))
    (folder / "history.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in maps))
    return folder / "history.jsonl"


def test_a_night_and_its_known_findings_are_read_as_windows_saves_them(tmp_path):
    """A night may be UTF-16, and triage adds any text to a file with a byte-order mark."""
    assert read_toml(SETTINGS / "night-utf16.toml", NightFile).minutes == 30
    path = Path(shutil.copy(SETTINGS / "known-with-bom.toml", tmp_path))
    add_known(path, known := Known("own:Own", "1.0\u00a0beta\x1b", "stale read"))
    assert [entry.title for entry in read_known(path)] == ["etcd 3.5.1: missed change", known.title]


def test_the_chat_text_of_a_night_calls_nobody(tmp_path):
    """Text from a version stays in its line of summary.txt, and is no mention."""
    formats.write(tmp_path, night_of(tests=(RecordedTest("own 1\n@here <!channel>", "not run"),)))
    text = (tmp_path / "summary.txt").read_text()
    assert (text.count("\n"), "@" in text, "<" in text) == (2, False, False)


def test_settings_are_read_as_windows_saves_them():
    """Schedules and hosts may have a byte-order mark, or be UTF-16."""
    plans = [
        language.read(SETTINGS / name, NODES, 30.0, 6.0, [], Random(1))
        for name in ("faults-with-bom.toml", "faults-utf16.toml")
    ]
    assert plans[0] == plans[1]
    assert {step.kind for step in plans[0].steps} == {"pause", "partition", "kill"}
    assert [step.kind for step in file.load(SETTINGS / "schedule-with-bom.json", NODES).steps] == ["partition"]
    hosts = read_hosts(str(SETTINGS / "hosts-with-bom.toml"))
    assert [(host.user, host.name) for host in hosts] == [("root", "lab1"), ("root", "lab2")]


def test_steps_are_compared_only_with_those_that_overlap(tmp_path, monkeypatch, wording):
    """A long schedule costs one comparison for each overlap, and a conflict at its end is still found."""
    compared, compare = [], overlap.conflict_of_steps
    monkeypatch.setattr(overlap, "conflict_of_steps", lambda *steps: compared.append(steps) or compare(*steps))
    steps = [{"fault": at, "kind": "kill", "start_s": at, "stop_s": at + 0.5} for at in range(300)]
    steps = [step | {"params": {"target": "one", "nodes": ["n1"]}} for step in (*steps, steps[-1] | {"fault": 300})]
    (tmp_path / "schedule.json").write_text(json.dumps({"steps": steps}))
    with wording.raises(UsageError, "fault 300", "kill", "fault 299"):
        file.load(tmp_path / "schedule.json", NODES)
    assert len(compared) == 1


def test_too_many_faults_and_too_late_ones_are_refused(tmp_path, wording):
    """Nothing is planned past the limits on steps and on time."""
    with wording.raises(UsageError, f"{limits.STEPS_MAX:,}"):
        plan([Phase(0.0, 1e9, 6.0, {"kill": 1})], [], NODES, Random(1))
    step = {"fault": 0, "kind": "kill", "start_s": 1, "stop_s": 1e18, "params": {"target": "one", "nodes": ["n1"]}}
    (tmp_path / "schedule.json").write_text(json.dumps({"steps": [step]}))
    with wording.raises(UsageError, "1e+18"):
        file.load(tmp_path / "schedule.json", NODES)


def test_a_file_that_does_not_fit_in_memory_is_refused(tmp_path):
    """Under a limit of 2 GB, a history of 3 GB is a usage error and not a bug."""
    path = history(tmp_path, (0, "invoke", "read", None))
    with path.open("ab") as sparse:
        sparse.truncate(3 << 30)
    argv = [sys.executable, "-c", "from kingslayer.harness.cli.main import main; main()", "check", str(path)]
    limited = ["sh", "-c", 'ulimit -v 2000000; exec "$@"', "sh", *argv, "--model", "register"]
    done = subprocess.run(limited, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert gives(done.stderr, "too large", "memory")


def test_a_deep_value_is_not_exported(tmp_path, wording):
    """No export is written that the reader would refuse."""
    value = json.loads("[" * 100 + "]" * 100)
    path = history(tmp_path, (0, "invoke", "write", value), (0, "ok", "write", value))
    with wording.raises(HistoryError, 100):
        export(path, "jepsen-edn", None, "auto", pytest.fail)
    assert [each.name for each in tmp_path.iterdir()] == [path.name]


def test_a_long_value_is_cut(tmp_path, wording):
    """Neither a verdict nor an error prints a long value whole."""
    path = history(tmp_path, (0, "invoke", "read", None), (0, "ok", "read", "x" * 100_000))
    assert len("\n".join(explain(*check(path, "register", None, pytest.fail)))) < 2_000
    with wording.raises(HistoryError) as refusal:
        check(path, "counter", None, pytest.fail)
    assert len(str(refusal.value)) < 2_000


@pytest.mark.parametrize(("count", "verdict"), [(200, "valid"), (50_000, "unknown")])
def test_very_many_operations_at_once_are_decided_or_given_up(tmp_path, count, verdict):
    """The search takes more operations than a word has bits, and does not begin where its masks would fill memory."""
    calls = [(at, "invoke", *(("write", at % 5) if at % 2 else ("read", None))) for at in range(count)]
    answers = [(at, "ok", "write" if at % 2 else "read", (at + 1 - at % 2) % 5) for at in range(count)]
    summary, _ = check(history(tmp_path, *calls, *answers), "register", None, pytest.fail)
    assert summary.verdict == verdict
    assert verdict == "valid" or gives(summary.reasons[0], "open")


def test_the_time_limit_ends_a_checker_that_ignores_it(monkeypatch):
    """A checker without an end is unknown after the limit, and a quick one keeps its verdict."""

    class Checker:
        name = "mine"

        def __init__(self, is_endless):
            self.is_endless = is_endless

        def check(self, history):
            while self.is_endless:
                pass
            return Verdict(status="valid")

    assert deadline.limited([Checker(False)], 1e30)[0].check(History([])).status == "valid"
    monkeypatch.setattr(deadline, "_GRACE_S", 0.0)
    verdict = deadline.limited([Checker(True)], 0.01)[0].check(History([]))
    assert verdict.status == "unknown"
    assert gives(verdict.reasons, "mine", "0.01 s")


def test_a_terminal_shows_the_step_until_other_text_comes(monkeypatch):
    """The progress line names the step, and is erased before a warning."""
    written = threading.Event()

    class Terminal(io.StringIO):
        def isatty(self):
            return True

        def flush(self):
            written.set()

    monkeypatch.setattr("sys.stderr", Terminal())
    monkeypatch.setattr(progress, "EVERY_S", 0.001)
    with progress.shown():
        progress.begin("checking 5 operations")
        assert written.wait(60)
        progress.begin("")
        say("warning", err=True)
    assert sys.stderr.getvalue().endswith("s  checking 5 operations\r\x1b[Kwarning\n")


def test_failed_tasks_leave_the_search_but_not_for_a_client_that_is_behind():
    """The search for the next task does not grow with the run, and a copy shares no task that can still change."""
    wanted = {"priority": 0, "capabilities": [], "preferred": [], "excluded": [], "affinity": None}
    tasks, copy = TaskTable(), TaskTable()
    tried, late = (tasks.submit(name, wanted | {"retries_max": 0, "timeout": 1}, 10) for name in ("tried", "late"))
    tried.claims = 1
    assert tasks.next("w", [], 0, 10**9) is None
    assert list(tasks.open()) == []
    copy.take_over(tasks)
    assert tasks.next("w", [], 0, 5) is late
    tasks.give(late, "w", 0)
    assert copy.next("w", [], 0, 5).worker is None


@pytest.mark.parametrize("separator", [";", "|"], ids=["steps", "actors"])
def test_a_script_past_its_limit_is_refused(separator, tmp_path):
    path = tmp_path / "long.case.toml"
    requests = [f"a{number}: try_acquire" for number in range(limits.SCRIPT_PARTS_MAX + 1)]
    path.write_text(f"script = '{separator.join(requests)}'\n")
    with pytest.raises(UsageError) as raised:
        read_case(path)
    assert gives(raised.value.message, path.name, "5,001", "5,000")
