"""The recommended nightly job on dask workers, with its driver killed once: python -m benchmarks.nightly.

The simulated service has a rare new bug and a known one. A third bug has an open case, but is fixed.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import chdir
from pathlib import Path

from kingslayer.harness.bugs.cases import mark_known, read_case
from kingslayer.harness.run.store import RUNS
from kingslayer.harness.session.record import read_record
from kingslayer.harness.session.result import result_of
from tests.addons.dask.dask_fleet import loopback

LONG = True
TINY = {"workers": 2, "budget_s": 90, "runs_min": 20, "loss_rate": 0.005}

SESSION = Path("store/latest-session")
SYSTEM = "service:Service"
SERVICE = """
from kingslayer.clusters.systems.memory.bugs import BUGS
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.coordinator.machine.outcome import DONE, outcome


class Machine(BUGS[{bug!r}]):
    def _set(self, key, text, lease, expected):
        is_plain_write = not lease and expected is None and "canary" not in key and "last" not in key
        if is_plain_write and self.sometimes({loss_rate}):
            return outcome(DONE, revision=self.keys.revision)
        return super()._set(key, text, lease, expected)


class Service(Memory):
    def __init__(self, version, options):
        super().__init__(version, options)
        self.facets = {{name: self.facets[name] for name in ("register", "lock", "membership")}}

    def _class(self, correct):
        return Machine if correct is MemoryMachine else correct
"""
INI = f"""[pytest]
cluster_system = {SYSTEM}
cluster_time_limit = 4
cluster_rate = 25
cluster_seed = 1
"""
KNOWN = "member-invented"
FIXED = "lock-double-grant"


def kingslayer(*words: str) -> int:
    """Run a command, and return its exit code."""
    command = [str(Path(sys.executable).with_name("kingslayer")), *words]
    return subprocess.run(command, capture_output=True, check=False).returncode  # noqa: S603


def open_case(bug: str, workload: str) -> str:
    """Find a bug in an earlier build, shrink it, and mark it as known. Return the file of its case."""
    Path("service.py").write_text(SERVICE.format(bug=bug, loss_rate=0))
    options = (f"--workload={workload}", "--nemesis=none", "--time-limit=4", "--rate=100", "--seed=1")
    assert kingslayer("run", SYSTEM, *options) == 1
    assert kingslayer("shrink", "store/latest", "--for=6s", "--jobs=1", f"--to=regressions/{bug}") == 0
    (case,) = Path("regressions", bug).glob("*.case.toml")
    mark_known(case, bug)
    return str(case)


def journal_lines() -> list[bytes]:
    """Return the whole lines of the session's journal."""
    return (SESSION / RUNS).read_bytes().split(b"\n")[:-1] if (SESSION / RUNS).exists() else []


def kill_after(command: list[str], runs: int) -> None:
    """Start the job, and send it SIGKILL once it has finished this many runs."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as driver:  # noqa: S603
        while len(journal_lines()) < runs:
            assert driver.poll() is None, f"the job ended after only {len(journal_lines())} runs"
            time.sleep(0.5)
        driver.kill()


def check_results(ending: str, known_case: str, fixed_case: str, runs_min: int) -> None:
    """Print the counts of the finished job, and check what it says about the three bugs."""
    overview = result_of(read_record(SESSION.resolve()))
    results = overview
    print(f"{len(overview.runs)} runs: {results.verdicts}")
    for title, bugs in {"new": results.new, "open": results.known, "fixed": results.fixed}.items():
        for bug in bugs:
            print(f"{title}: {bug.line()}: {Path(bug.case or bug.source).name}")

    counts = Counter((outcome.config.command(), outcome.config.stretch) for outcome in overview.outcomes)
    assert max(counts.values()) == 1, "a run was repeated"
    assert len(overview.runs) == len(journal_lines()), "the page and the journal differ"
    assert len(overview.judged) >= runs_min
    assert [bug.source for bug in results.known] == [known_case], ending
    assert [bug.source for bug in results.fixed] == [fixed_case], ending
    assert "seems fixed" in ending, ending

    (new,) = results.new
    case = read_case(Path(new.case))
    assert case.found.shrunk
    assert case.bug.promises == ("register.linearizable",)
    assert f'href="cases/{case.path.name}"' in (SESSION / "results.html").read_text()
    assert new.next_command() in ending, ending
    assert kingslayer("replay", new.case) == 1


def main(workers: int = 4, budget_s: float = 300, runs_min: int = 200, loss_rate: float = 0.001) -> None:
    """Print the figures. The rare bug loses the share `loss_rate` of the writes."""
    with tempfile.TemporaryDirectory() as folder, loopback(Path(folder, "dask")) as fleet:
        names = [f"worker-{number}" for number in range(workers)]
        for name in names:
            fleet.start_worker(name)
        project = Path(folder, "project")
        project.mkdir()

        with chdir(project):
            fixed_case = open_case(FIXED, "lock")
            known_case = open_case(KNOWN, "membership")
            Path("service.py").write_text(SERVICE.format(bug=KNOWN, loss_rate=loss_rate))
            Path("pytest.ini").write_text(INI)
            for name in names:
                fleet.await_worker(name)

            command = [sys.executable, "-m", "pytest", "--cluster=5", "--cluster-full", f"--cluster-budget={budget_s}s"]
            command.append(f"--cluster-scheduler={fleet.address}")
            start_s = time.monotonic()
            kill_after(command, runs_min // 2)
            before = journal_lines()
            print(f"killed after {len(before)} runs and {time.monotonic() - start_s:.0f} s on {workers} workers")

            resumed = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603
            print(f"resumed, and ended after {time.monotonic() - start_s:.0f} s in all; the budget was {budget_s} s")
            assert resumed.returncode == 1, resumed.stdout + resumed.stderr
            assert journal_lines()[: len(before)] == before, "the job began anew"
            check_results(resumed.stdout, known_case, fixed_case, runs_min)


if __name__ == "__main__":
    main()
