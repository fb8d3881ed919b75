"""Real dask workers test the driver's build, or are left out."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from benchmarks.searches import rough_night
from kingslayer import RunConfig, UsageError
from kingslayer.addons.dask import archive
from kingslayer.api.errors import ClusterError
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.children import COMMAND
from kingslayer.harness.session.pool.place import ExecutorConfig
from tests.addons.dask.dask_fleet import Loopback, loopback
from tests.harness.cluster.driving.test_progress import fault
from tests.harness.session.test_nothing_lost import LOCKS
from tests.support.real.waiting import until_now
from tests.wording import gives

pytestmark = pytest.mark.real

MEMORY = RunConfig(system="memory", time_limit_s=2.0, rate=50.0)
BROKEN = """
from kingslayer.clusters.systems.memory import Memory

class Broken(Memory):
    async def boot(self, nodes):
        raise OSError("it never starts")
"""


def kingslayer(*words: str, folder: Path = Path()) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*COMMAND, *words], cwd=folder, capture_output=True, text=True)


def outcomes_on(fleet: Loopback, *configs: RunConfig) -> list[Outcome]:
    with ExecutorConfig(1, fleet.address).pool(Path("store"), print) as pool:
        return list(pool.in_order(configs))


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Two workers. One has a correct lock service in its folder, and the other has nothing."""
    folder = tmp_path_factory.mktemp("fleet")
    kingslayer("new", "system", "locks", "--kind=lock", folder=folder).check_returncode()
    with loopback(folder) as running:
        for name in ("locks", "empty"):
            running.start_worker(name)
        for name in ("locks", "empty"):
            running.await_worker(name)
        yield running


@pytest.fixture(autouse=True)
def driver(tmp_path, monkeypatch):
    """The driver's folder."""
    monkeypatch.chdir(tmp_path)


def copy_with_bug(fleet: Loopback) -> None:
    shutil.copytree(fleet.folder / "locks", ".", dirs_exist_ok=True)
    server = Path("locks_server.py")
    server.write_text(server.read_text().replace('BUG == "anyone-releases"', "True"))


@pytest.mark.netns
def test_workers_with_an_old_build_or_none_find_the_drivers_bug(fleet):
    """Each worker gets the described system, and the stored runs name the driver's file."""
    copy_with_bug(fleet)
    system = os.path.abspath("kingslayer.toml")
    flags = ["--nemesis=none", "--nodes=1", "--rate=100", "--time-limit=8", "--option=cycles=all", "--seeds=2"]
    done = kingslayer("campaign", system, *flags, "--scheduler", fleet.address)

    runs = [RunFolder(path.parent) for path in Path("store").glob("*/*/run.json")]
    assert [(run.record().config.system, run.summary().verdict) for run in runs] == [(system, "invalid")] * 2, done
    assert (done.returncode, "failed on" in done.stderr) == (1, False)


def test_a_build_that_is_too_large_is_compared(fleet, monkeypatch, capsys):
    """If no worker has the same files, the batch ends with an error, and the log names the file that differs."""
    copy_with_bug(fleet)
    monkeypatch.setattr(archive, "BYTES_MAX", 100)
    monkeypatch.setattr("kingslayer.addons.dask.fleet.ALL_REFUSED_S", 0.1)

    with pytest.raises(ClusterError, match="left out"):
        outcomes_on(fleet, RunConfig(system="kingslayer.toml", workload="lock"))
    assert gives(capsys.readouterr().out, "locks_server.py", fleet.await_worker("locks"), fleet.await_worker("empty"))


@pytest.mark.netns
def test_a_worker_with_its_own_copy_tests_a_large_build(fleet, monkeypatch):
    """The worker without a copy spoils no run."""
    shutil.copytree(fleet.folder / "locks", ".", dirs_exist_ok=True)
    monkeypatch.setattr(archive, "BYTES_MAX", 100)
    config = RunConfig(system="kingslayer.toml", workload="lock", nodes=1, rate=100.0, time_limit_s=4.0)
    assert [outcome.summary.verdict for outcome in outcomes_on(fleet, config, config)] == ["valid"] * 2


def test_a_build_that_fails_everywhere_is_an_error(fleet):
    """No worker is blamed for it."""
    Path("broken.py").write_text(BROKEN)
    Path("night.toml").write_text('[[runs]]\nsystems = ["broken:Broken"]\nworkloads = ["register"]\nseeds = 3\n')
    done = kingslayer("campaign", "night.toml", "--scheduler", fleet.address)
    assert (done.returncode, "left out" in done.stderr) == (4, False), done
    assert gives(done.stdout, "3 error", "it never starts")


def test_later_pools_of_a_batch_test_its_first_build(fleet):
    """Cases and shrinking do not see the user's edits, although a stored run spells its version out."""
    Path("edited.py").write_text(BROKEN.replace("def boot", "def unused"))
    config = RunConfig(system="edited:Broken", time_limit_s=2.0, rate=50.0)

    verdicts = []
    with ExecutorConfig(1, fleet.address).connected(print) as executor:
        for run in (config, replace(config, version="1")):
            with executor.pool(None, print) as pool:
                verdicts += [outcome.summary.verdict for outcome in pool.in_order([run])]
            Path("edited.py").write_text(BROKEN)
    assert verdicts == ["valid", "valid"]


def test_two_projects_with_the_same_names_have_two_builds(fleet, monkeypatch, tmp_path):
    """A session runs the cases of each project in its folder, on one fleet."""
    monkeypatch.setattr("sys.path", [*sys.path])
    config = RunConfig(system="namesake:Broken", time_limit_s=2.0, rate=50.0)

    verdicts = []
    with ExecutorConfig(1, fleet.address).connected(print) as executor:
        for project, source in (("a", BROKEN.replace("def boot", "def unused")), ("b", BROKEN)):
            (tmp_path / project).mkdir()
            monkeypatch.chdir(tmp_path / project)
            Path("namesake.py").write_text(source)
            with executor.pool(None, print) as pool:
                verdicts += [outcome.summary.verdict for outcome in pool.in_order([config])]
    assert verdicts == ["valid", "error"]


def test_a_run_that_cannot_be_sent_leaves_its_worker_free(fleet):
    with ExecutorConfig(1, fleet.address).connected(print) as executor:
        with pytest.raises(UsageError), executor.pool(None, print) as pool:
            list(pool.in_order([replace(MEMORY, system="missing:System")]))
        assert [worker.active for worker in executor.fleet._fleet.roster.usable()] == [0, 0]


def test_a_run_on_a_worker_names_the_users_file_of_faults(fleet):
    """The worker's copy is gone when somebody reads the replay line."""
    Path("mine.toml").write_text(fault("pause"))
    outcomes_on(fleet, RunConfig(system="memory", nemesis=("mine.toml",), time_limit_s=2.0, rate=50.0))
    assert "--nemesis mine.toml" in Path("store/latest/report.html").read_text()


def test_each_invalid_run_of_a_test_comes_back(fleet):
    """The test is sent, and all its anomalies have their folders in the driver's store."""
    Path("test_locks.py").write_text(LOCKS.format(cases=[1, 2, 0]))
    Path("night.toml").write_text('keep_valid = false\n[[runs]]\ntests = ["test_locks.py"]\n')
    done = kingslayer("campaign", "night.toml", "--scheduler", fleet.address)
    assert (done.returncode, len(list(Path("store").glob("*/*/history.jsonl")))) == (1, 2), done


def test_a_late_worker_takes_over_from_one_of_an_earlier_release(tmp_path, monkeypatch):
    """The late worker also removes its copy of the build when the batch ends."""
    monkeypatch.setattr("kingslayer.addons.dask.fleet.ALL_REFUSED_S", 300)
    Path("release/kingslayer").mkdir(parents=True)
    Path("release/kingslayer/__init__.py").touch()
    Path("copies").mkdir()

    with loopback(tmp_path) as fleet:

        def log(line: str) -> None:
            if "left out" in line:
                fleet.start_worker("late", TMPDIR=str(tmp_path / "copies"))

        fleet.start_worker("early", PYTHONPATH=str(tmp_path / "release"))
        with ExecutorConfig(1, fleet.address).pool(None, log) as pool:
            assert [outcome.summary.verdict for outcome in pool.in_order([MEMORY])] == ["valid"]
            assert any(Path("copies").glob("kingslayer-*"))
        until_now(lambda: not any(Path("copies").glob("kingslayer-*")), "the copy is removed")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("runs", "workers"), [(20, 5), pytest.param(1000, 8, marks=pytest.mark.soak)])
def test_a_night_on_unreliable_workers_has_the_right_result(tmp_path, runs, workers):
    """Each seed gets the verdict of the driver's build, although workers die, fail, or have other builds."""
    rough_night.play(tmp_path, runs, workers)
