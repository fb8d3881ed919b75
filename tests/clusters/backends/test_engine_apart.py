"""Real clusters in a Docker engine that shares no folder and no network with the caller."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kingslayer.clusters.packages import images
from kingslayer.clusters.systems.etcd import Etcd
from tests import platforms
from tests.repository.test_samples import shows
from tests.source import ROOT
from tests.support.real import second_engine
from tests.support.real.judged import COMMAND, judged, latest, under
from tests.support.real.waiting import until_now
from tests.support.real.web_containers import docker
from tests.wording import gives

pytestmark = [
    pytest.mark.soak,
    pytest.mark.docker,
    pytest.mark.skipif(not second_engine.is_possible(), reason="a second engine needs root and dockerd"),
    pytest.mark.timeout(1200),  # the first test builds the images
]
SMALL = ("--nodes", "3", "--rate", "100", "--seed", "1")
PATIENT = ("--concurrency", "3", "--op-timeout", "10")
"""Each client starts a Python."""
FAULTS = ("partition", "pause", "clock")
TESTS = f"""
def test_faults(run_workload):
    result = run_workload(nemesis={FAULTS}, time_limit=15, rate=100)
    assert {{fault.kind for fault in result.summary.faults if fault.verified}} == {{*{FAULTS}}}
def test_stale(run_workload):
    run_workload(nemesis="partition", time_limit=10, rate=100, seed=1, options={{"reads": "serializable"}})
def test_nodes(cluster):
    assert len(cluster.nodes) == 3
"""
CLIENT = """
import json, sys, urllib.error, urllib.request
from lib.port import PORT
for line in sys.stdin:
    asked, answer = json.loads(line), {"type": "ok"}
    if asked["f"] != "open":
        body = json.dumps({"value": asked["value"]}).encode() if asked["f"] == "write" else None
        url = f"http://{sys.argv[1]}:{PORT}/keys/{asked['key']}"
        try:
            reply = urllib.request.urlopen(urllib.request.Request(url, body, method="PUT" if body else "GET"))
            answer |= {} if body else {"value": json.load(reply)["value"]}
        except OSError as error:
            answer["type"] = {404: "no", 421: "not_leader"}.get(getattr(error, "code", 0), "info")
    print(json.dumps(answer), flush=True)
"""
DESCRIPTION = """
[server]
%s
ready = "GET :7500/status"
[client]
program = "%s client.py {ip}"
facets = ["register"]
cas = false
"""
START = 'start = "python3 db_server.py {ip} {first} {folder} none"'


@pytest.fixture(scope="module")
def host() -> Iterator[str]:
    with second_engine.second_engine() as found:
        yield found


@pytest.fixture(autouse=True)
def engine(host: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Every test uses the second engine, and leaves nothing in it."""
    monkeypatch.setenv("DOCKER_HOST", host)
    yield
    assert leftovers() == []


@pytest.fixture
def on_a_mac(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", platforms.environment("macos")["PYTHONPATH"])


@pytest.fixture
def described(tmp_path: Path) -> Path:
    """A folder with the server of `kingslayer new`, and a client program that imports a module beside it."""
    subprocess.run([COMMAND, "new", "system", "db", "--toml"], cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "db/lib").mkdir()
    (tmp_path / "db/lib/port.py").write_text("PORT = 7500\n")
    (tmp_path / "db/client.py").write_text(CLIENT)
    return tmp_path / "db"


def leftovers() -> list[str]:
    lists = (("ps", "--all"), ("volume", "ls"), ("network", "ls", "--filter=type=custom"))
    return [name for words in lists for name in docker(*words, "--quiet").split()]


def kingslayer(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([COMMAND, *words], cwd=folder, capture_output=True, text=True)


def test_a_run_gets_its_verdict_by_itself(tmp_path: Path) -> None:
    """No option is needed. Progress, logs and the report arrive here, and the rights are named before the start."""
    run = judged(tmp_path, "etcd", "--nemesis", ",".join(FAULTS), *SMALL, limit_s=15, shows=under(*FAULTS))
    before, _, after = run.done.stderr.partition("starting 3 nodes")
    assert gives(before, "container", "NET_ADMIN", "SYS_PTRACE")
    assert "SYS_ADMIN" not in before
    assert "active: partition" in after
    assert set(latest(tmp_path).logs()) == {"n1", "n2", "n3"}
    assert (tmp_path / "store/latest/report.html").is_file()


def test_the_guide(tmp_path: Path) -> None:
    """The command of docs/reference/platforms.md prints what the page shows."""
    guide = (ROOT / "docs/reference/platforms.md").read_text().partition("## Docker Desktop")[2]
    done = kingslayer(tmp_path, *guide.split("\n    kingslayer ")[1].splitlines()[0].split())
    assert shows(done.stderr + done.stdout, guide.split("```text\n")[1].split("```")[0]), done


@pytest.mark.usefixtures("on_a_mac")
def test_stale_reads_of_a_binary_are_invalid(tmp_path: Path) -> None:
    """The binary tells its version in the engine. The data of the nodes arrives, too."""
    words = ("--binary", Etcd().installed.command[0], "--reads", "serializable", "--nemesis", "partition", *SMALL)
    run = judged(tmp_path, "etcd", *words, limit_s=10, verdicts=("invalid",))
    assert run.summary["anomalies"][0]["kind"] == "stale read"
    assert len([*tmp_path.glob("store/latest/data/*.tar.gz")]) == 3


@pytest.mark.parametrize(("system", "counts"), [("macos", "1 passed, 1 skipped"), ("", "2 passed")])
def test_pytest_runs_workloads_there(tmp_path: Path, system: str, counts: str) -> None:
    """The fixture `cluster` needs nodes that it can reach: it takes namespaces, or is skipped."""
    (tmp_path / "test_it.py").write_text(TESTS)
    argv = [sys.executable, "-m", "pytest", "--cluster=3", "--cluster-seed=1", "-rfs"]
    env = platforms.environment(system) if system else None
    said = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True).stdout
    assert gives(said, "harness in a container", "test_stale", "stale read", f"1 failed, {counts}"), said


@pytest.mark.usefixtures("on_a_mac")
def test_a_description_brings_its_client_program(described: Path) -> None:
    """A program that only this machine has is an error that says where the clients ran."""
    (described / "kingslayer.toml").write_text(DESCRIPTION % (START, "python3"))
    judged(described, "kingslayer.toml", "--nemesis", "none", *PATIENT, *SMALL, limit_s=15, ok=10)
    (described / "kingslayer.toml").write_text(DESCRIPTION % (START, sys.executable))
    refused = kingslayer(described, "run", "--nemesis", "none", "--nodes", "1")
    assert refused.returncode == 2
    assert gives(refused.stderr, sys.executable, "container")


def test_a_compose_file_is_read_here(described: Path) -> None:
    """Its image and its mounted file reach the node."""
    service = {
        "image": images.node_tag(),
        "command": "python3 /server.py 0.0.0.0 0.0.0.0 /tmp none",
        "volumes": ["./db_server.py:/server.py:ro"],
    }
    (described / "compose.yaml").write_text(json.dumps({"services": {"db": service}}))
    (described / "kingslayer.toml").write_text(DESCRIPTION % ('compose = "compose.yaml"', "python3"))
    words = ("--backend", "docker", "--nemesis", "none", *PATIENT)
    judged(described, "kingslayer.toml", *words, limit_s=15, ok=10)


@pytest.mark.usefixtures("on_a_mac")
def test_an_image_survives_a_power_failure(tmp_path: Path) -> None:
    """The image is in that engine, and has nothing but the server."""
    program = Path(Etcd("3.5.1").installed.command[0])
    files = subprocess.check_output(["tar", "-c", "-C", program.parent, "etcd"])
    subprocess.run(["docker", "import", "-", "my-etcd"], input=files, check=True, capture_output=True)
    run = judged(tmp_path, "etcd", "--image", "my-etcd", "--nemesis", "power", *SMALL, limit_s=8, shows=under("power"))
    assert gives(run.done.stderr, "3.5.1", "SYS_ADMIN", "loop devices")


@pytest.mark.usefixtures("on_a_mac")
def test_a_campaign_does_its_runs_there(tmp_path: Path) -> None:
    """The rights are named once."""
    words = ("etcd", "--workload", "register", "--nemesis", "partition", "--time-limit", "6", "--seeds", "2")
    done = kingslayer(tmp_path, "campaign", *words, "--jobs", "2", *SMALL)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stderr.count("NET_ADMIN") == 1
    assert len([*tmp_path.glob("store/etcd-*/*/verdict.json")]) == 2


@pytest.mark.parametrize(("number", "moment"), [("SIGINT", "active"), ("SIGKILL", "active"), ("SIGKILL", "starting")])
def test_nothing_stays_after_a_signal(tmp_path: Path, number: str, moment: str) -> None:
    """Under a pause, a container gets only the right to learn of crashes. Ctrl-C heals, and stores a verdict."""
    argv = [COMMAND, "run", "etcd", "--nemesis", "pause", "--interval", "2", *SMALL]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True, start_new_session=True) as run:
        assert any(moment in line for line in run.stderr)
        until_now(lambda: docker("ps", "--all", "--quiet"), "a container exists")
        for container in json.loads(docker("inspect", *docker("ps", "--all", "--quiet").split())):
            host_config = container["HostConfig"]
            assert {name.removeprefix("CAP_") for name in host_config["CapAdd"] or ()} <= {"SYS_PACCT"}
            assert not any(host_config[key] for key in ("SecurityOpt", "Privileged", "Binds"))
        os.killpg(run.pid, signal.Signals[number])
        said = run.communicate()[1]
    if number == "SIGINT":
        assert run.returncode == 130, said
        assert latest(tmp_path).summary().interrupted
    elif moment == "active":
        assert len(latest(tmp_path).history()) > 0
    until_now(lambda: not leftovers(), "the engine is empty")
    assert kingslayer(tmp_path, "clean").returncode == 0  # a killed run leaves its lock file in the cache
