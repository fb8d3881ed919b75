"""A user who is not root gets the best backend, and the suite leaves pytest's process alone."""

import json
import os
import socket
import subprocess
import sys

import pytest

from tests.clusters.systems.described.test_as_under_docker import ONE_USER, needs_root
from tests.source import ROOT
from tests.support.real.compose_projects import DROPS, looks, one, write_project
from tests.support.real.judged import COMMAND, latest
from tests.support.real.ordinary_user import WITHOUT_ROOT, as_user, edit, new_system
from tests.support.real.probe_image import compose_2, ensure_images
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker, pytest.mark.netns]

SHORT = ("--cluster=1", "--cluster-seed=1", "--cluster-nemesis=none", "--cluster-time-limit=3")
WATCHED = """
import logging.handlers, os, queue, threading, pytest
logging.handlers.QueueListener(queue.Queue()).start()

def state():
    namespaces = [os.readlink(f"/proc/self/ns/{name}") for name in ("user", "net", "mnt")]
    capabilities = [line for line in open("/proc/self/status") if line.startswith("Cap")]
    return namespaces, capabilities

BEFORE = state()

@pytest.fixture(autouse=True)
def unchanged():
    threads = set(threading.enumerate())
    yield
    assert state() == BEFORE
    assert set(threading.enumerate()) <= threads
"""
UNIT_TEST = """
import subprocess, pytest

def test_unit(tmp_path):
    file = tmp_path / "file"
    file.touch(0o444)
    with pytest.raises(PermissionError):
        file.write_text("x")
    assert subprocess.run(["cp", "/dev/null", file]).returncode
"""


def backends_in(folder):
    return {json.loads(path.read_text())["config"]["backend"] for path in folder.glob("store/*/2*/run.json")}


def test_a_missing_fsync_is_found_without_choosing_a_backend(tmp_path):
    """Only Docker gives this user power failures, and `doctor` says so."""
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "mine_server.py", "journal_mode = WAL", "synchronous = OFF")
    done = as_user(folder, "pytest", "--cluster=1", "--cluster-seed=1", "--cluster-nemesis=power", "-k", "workload")
    assert "INVALID" in done.stdout, done.stdout
    assert backends_in(folder) == {"docker"}
    (line,) = (
        line for line in as_user(folder, "kingslayer", "doctor").stdout.splitlines() if "default backend" in line
    )
    assert line.split()[3] == "docker;"


@pytest.mark.parametrize("backend", ["docker", "netns"])
@pytest.mark.parametrize("prefix", [WITHOUT_ROOT, []], ids=["without root", "as this user"])
def test_a_server_has_the_users_settings_interpreter_and_libraries(tmp_path, backend, prefix):
    """No command names the file of settings, and the server would also start without it."""
    folder = new_system(tmp_path, "--kind=lock")
    (folder / ".settings").write_text("")
    looks_around = "import os, msgspec; print(sys.version, os.listdir(os.path.dirname(__file__)), flush=True)"
    edit(folder / "mine_server.py", "mutex = ", f"{looks_around}\nmutex = ")

    env = os.environ | {"PATH": f"{COMMAND.parent}:{os.environ['PATH']}"}
    words = ["run", "--nodes=1", "--nemesis=none", "--time-limit=1", f"--backend={backend}"]
    subprocess.run([*prefix, COMMAND, *words], cwd=folder, env=env)
    assert gives((folder / "store/latest/nodes/n1/server.log").read_text(), sys.version, ".settings")


def test_a_server_that_writes_into_its_project_gets_netns(tmp_path):
    """`try` and the suite both say how the boot on Docker failed, whose nodes can only read. Its user has a name."""
    folder = new_system(tmp_path, "--toml")
    edit(
        folder / "kingslayer.toml",
        'start = "python3 ',
        "start = \"sh -c 'touch {here}/written || exit 127; whoami && exec python3 $@' sh ",
    )
    for words in (("kingslayer", "try", "--nodes=1"), ("pytest", "-q", *SHORT, "-k", "[register]")):
        done = as_user(folder, *words)
        assert done.returncode == 0, done.stdout
        assert gives(" ".join(done.stdout.split()), "trying whether", "netns", "127", "--backend docker")
    assert backends_in(folder) == {"netns"}


READS_BESIDE = """import os
shared = os.path.dirname(os.path.abspath(__file__)) + "/../shared"
database.execute(open(f"{shared}/settings").read())
open(f"{shared}/written", "w").close()
now = """


def test_a_hidden_file_does_not_cost_the_power_failures(tmp_path):
    """The setting that turns fsync off lies beside the project. The server may write there, as on netns."""
    folder = new_system(tmp_path, "--kind=lock")
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared/settings").write_text("PRAGMA synchronous = OFF")
    edit(folder / "mine_server.py", "\nnow = ", f"\n{READS_BESIDE}")
    words = ("-q", "--cluster=1", "--cluster-seed=1", "--cluster-nemesis=power", "-k", "workload")
    done = as_user(folder, "pytest", *words)
    assert gives(done.stdout, "INVALID", f'files = ["{tmp_path}/shared/settings"]'), done.stdout
    assert "backend=" not in done.stdout  # a replay with that option would hide the file
    assert backends_in(folder) == {"docker"}


SAVES_LATE = """def acquire(key, ttl_ms):
    if key[1:].isdigit():  # a key of the workload, so the boot is over
        try:
            open(f"{__file__}.snapshot", "w").close()
        except OSError as error:
            print(error, flush=True)
            database.execute("DELETE FROM locks")
"""


def test_a_late_write_into_the_project_accuses_nobody(tmp_path):
    """The server loses its locks only because Docker keeps it from saving them."""
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "mine_server.py", "def acquire(key, ttl_ms):\n", SAVES_LATE)
    words = ("--backend=docker", "--nodes=1", "--nemesis=none", "--seed=1", "--time-limit=3")
    done = as_user(folder, "kingslayer", "run", *words)
    summary = latest(folder).summary()
    assert (summary.verdict, summary.anomalies) == ("unknown", ()), done.stdout
    assert gives(done.stdout, "mine_server.py.snapshot", "{folder}", "netns")


PRIES = """import socket
for reach, path in ((open, "{0}/note"), (socket.socket(socket.AF_UNIX).connect, "{0}/s")):
    try:
        reach(path)
        print("reached", path, flush=True)
    except OSError as error:
        print(error, flush=True)
"""


def test_a_server_in_docker_reaches_no_private_file_or_socket(tmp_path):
    """Both lie beside the project. The run names the line that would grant the file."""
    folder = new_system(tmp_path, "--kind=lock")
    (tmp_path / "note").touch(0o600)
    edit(folder / "mine_server.py", "mutex = ", f"{PRIES.format(tmp_path)}mutex = ")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{tmp_path}/s")
        listener.listen()
        words = ("--backend=docker", "--nodes=1", "--nemesis=none", "--seed=1", "--time-limit=1")
        done = as_user(folder, "kingslayer", "run", *words)

    assert (folder / "store/latest/nodes/n1/server.log").read_text().count("[Errno 2]") == 2
    assert f'files=["{tmp_path}/note"]' in "".join(done.stdout.split())


AS_MEMBER = """
import os, pathlib, runpy, sys, types
from kingslayer.clusters.backends import host_view
user = {"getuid": lambda: 1001, "getgid": lambda: 100, "getgroups": lambda: [4711]}
host_view.os = types.SimpleNamespace(**vars(os) | user)
host_view.cache_folder = lambda: pathlib.Path("cache").absolute()
runpy.run_path(sys.argv.pop(1), run_name="__main__")
"""


@needs_root
def test_a_server_in_docker_has_the_users_groups(tmp_path):
    """A user namespace has no further groups, so the view is told of a user who has one."""
    folder = new_system(tmp_path, "--kind=lock")
    (folder / "cache/owner").mkdir(parents=True)
    os.chown(folder / "cache/owner", 1001, 100)
    edit(folder / "mine_server.py", "mutex = ", "import os; print(os.getuid(), os.getgroups(), flush=True)\nmutex = ")

    words = ("run", "--backend=docker", "--nodes=1", "--nemesis=none", "--time-limit=1")
    subprocess.run(
        [sys.executable, "-c", AS_MEMBER, COMMAND, *words],
        cwd=folder,
    )
    assert "1001 [100, 4711]" in (folder / "store/latest/nodes/n1/server.log").read_text()


@pytest.mark.parametrize("options", [(), ("-n1",)], ids=["plain", "xdist"])
def test_the_suite_leaves_the_process_as_it_was(options, tmp_path):
    """The project has a thread, a unit test of permissions, and a timeout that is shorter than a run."""
    folder = new_system(tmp_path, "--toml")
    (folder / "watched.py").write_text(WATCHED)
    (folder / "conftest.py").write_text('pytest_plugins = ["watched"]')
    (folder / "test_unit.py").write_text(f"{UNIT_TEST}\npytestmark = pytest.mark.timeout(0)")
    (folder / "pytest.ini").write_text("[pytest]\ntimeout = 1\n")
    words = (*SHORT, *options, f"--basetemp={tmp_path}/base", "-k", "test_unit or [register]")
    done = as_user(folder, "pytest", *words, has_docker=False)
    assert (done.returncode, "2 passed" in done.stdout) == (0, True), done.stdout
    assert backends_in(folder) == {"netns"}


@pytest.mark.parametrize("options", [(), ("-n1",)], ids=["plain", "xdist"])
def test_the_fixtures_work_beside_unit_tests(options, tmp_path):
    """The module starts a thread when it is imported, and its unit test gets no capabilities."""
    folder = new_system(tmp_path, "--toml")
    thread = "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()"
    own = "def test_own(cluster, run_workload):\n    cluster.boot()\n    run_workload()"
    (folder / "test_own.py").write_text(f"{thread}\n{own}\n{UNIT_TEST}")
    done = as_user(folder, "pytest", *SHORT, *options, f"--basetemp={tmp_path}/base", "test_own.py", has_docker=False)
    assert (done.returncode, "2 passed" in done.stdout) == (0, True), done.stdout


@needs_root
def test_an_image_can_be_root_among_the_users_of_a_rootless_engine(tmp_path, monkeypatch):
    """With 65,537 users, an entrypoint gives its files away and becomes another user."""
    ensure_images()
    monkeypatch.setenv("PATH", compose_2()[1])
    file = write_project(tmp_path / "drops", one(DROPS | looks("stat -c %u /data /etc/key; can cat /etc/key")))
    argv = ["unshare", "--user", "sh", "-c", 'echo; read _; exec "$@"', "sh", sys.executable, "-c", ONE_USER, file]
    with subprocess.Popen(argv, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        os.read(child.stdout.fileno(), 1)
        for name in ("uid_map", "gid_map"):
            with open(f"/proc/{child.pid}/{name}", "w") as numbers:
                numbers.write("0 0 1\n1 100000 65536\n")
        printed, _ = child.communicate("\n")
    assert printed.strip().split("|")[1:] == ["1000", "0", "cannot cat /etc/key"], printed
