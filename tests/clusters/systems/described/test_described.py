"""Whole runs of systems that a file describes: by HTTP requests, a client program, an image, and a compose file."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.redis import Redis
from kingslayer.harness.run.store import RunFolder
from tests import inner
from tests.clusters.packages.test_own_builds import static_etcd  # noqa: F401 (a fixture)
from tests.source import ROOT
from tests.support.real.inner_pytest import passed
from tests.support.real.judged import COMMAND, judged, scheduled, verified

pytestmark = [pytest.mark.real, pytest.mark.netns]
SOAK = pytest.mark.soak

EXAMPLE = ROOT / "examples" / "described"
SMALL = ("--nodes", "3", "--rate", "200", "--seed", "1")
ETCD_FLAGS = (
    "--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://{name}:2379 "
    "--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{name}:2380"
)
SPEAKS_ETCD = 'ready = "GET :2379/health"\n[client]\nspeaks = "etcd"\n'


def kingslayer(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run the command in a folder."""
    return inner.run([COMMAND, *words], cwd=folder, capture_output=True, text=True, timeout=250)


def write(folder: Path, text: str) -> str:
    """Write kingslayer.toml, and return its path."""
    (folder / "kingslayer.toml").write_text(text)
    return str(folder / "kingslayer.toml")


def by_program() -> str:
    """Return the example's description with a client program, with paths that hold in another folder."""
    return (EXAMPLE / "by_program.toml").read_text().replace("{here}/", "").replace("../..", str(ROOT))


def build_client(source: Path, folder: Path) -> None:
    """Compile a client program into a folder."""
    if not shutil.which("rustc"):
        pytest.skip("the client program needs rustc")
    subprocess.run(["rustc", "--edition=2024", source], cwd=folder, check=True)


@pytest.fixture(scope="module")
def descriptions(tmp_path_factory):
    """Return a function that gives the path of the coordinator's description, by "http" or by "program"."""
    folder = tmp_path_factory.mktemp("described")

    def path(kind: str) -> str:
        if kind == "http":
            return str(EXAMPLE / "kingslayer.toml")
        if not (folder / "client").exists():
            build_client(EXAMPLE / "client.rs", folder)
        return write(folder, by_program())

    return path


@pytest.mark.parametrize(
    ("kind", "workload"),
    [
        ("http", "lock"),
        ("program", "election"),
        *(pytest.param("http", workload, marks=SOAK) for workload in ("register", "election")),
        *(pytest.param("program", workload, marks=SOAK) for workload in ("register", "lock")),
    ],
)
def test_the_described_coordinator_is_valid(kind, workload, descriptions, tmp_path):
    """The coordinator is valid under a fault that aims at the leader, whom the described status names."""
    leader = {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}
    kill = scheduled(tmp_path, {"kind": "kill", "start_s": 2.5, "stop_s": 2.7, "params": leader})
    run = judged(tmp_path, descriptions(kind), "--workload", workload, *kill, *SMALL, limit_s=4, shows=verified(1))
    assert run.summary["coverage"][0]["verified"]


@SOAK
@pytest.mark.parametrize("kind", ["http", "program"])
@pytest.mark.parametrize(
    ("workload", "bug", "more"),
    [
        ("register", "read-by-belief", ("--nemesis", "leader-wakes-alone")),
        ("lock", "tokens-by-leader", ("--nemesis", "kill", "--option", "entries=200")),
        ("election", "status-from-memory", ("--nemesis", "partition")),
    ],
)
def test_the_described_coordinator_shows_its_bugs(kind, workload, bug, more, descriptions, tmp_path):
    """Each bug is found, as with the System in Python."""
    words = (descriptions(kind), "--workload", workload, "--option", f"bug={bug}", "--nodes", "3", *more)
    judged(tmp_path, *words, limit_s=30, interval_s=3, verdicts=["invalid"])


@SOAK
def test_a_new_description_finds_its_bug(tmp_path):
    """`run` finds the file that `new system --toml` wrote, and the stand-in's bug with it."""
    assert kingslayer(tmp_path, "new", "system", "my-db", "--toml").returncode == 0
    words = (*SMALL, "--nemesis", "none", "--option", "bug=local-reads")
    run = judged(tmp_path / "my-db", *words, limit_s=2, verdicts=["invalid"])
    record = RunFolder(tmp_path / "my-db" / run.summary["store"]).record()
    assert record.config.command().startswith("kingslayer run kingslayer.toml:dev ")


@SOAK
def test_pytest_needs_no_test_for_a_description(tmp_path):
    """`pytest --cluster` runs the shipped suite on the file in its folder. Only the stand-in's leader serves."""
    kingslayer(tmp_path, "new", "system", "my-db", "--toml")
    chosen = "test_workload and not function-point"  # that fault needs a server in Go
    assert len(passed(tmp_path / "my-db", tmp_path, "--cluster=3", "-k", chosen)) >= 3


@pytest.mark.parametrize(
    ("start", "program", "cause"),
    [
        ("sh -c 'echo no licence; exit 7'", "cat", r"n1: .*code 7\n.*\n *no licence"),
        ("sleep 600", "cat", r".*program cat .*'\{\"facet\""),
    ],
    ids=["server", "client"],
)
def test_a_broken_part_is_named(start, program, cause, tmp_path):
    """A server that ends, or a client that prints something else, is an error that names the file, and no verdict."""
    ready = "true" if start == "sleep 600" else "false"
    write(tmp_path, f'[server]\nstart = "{start}"\nready = "{ready}"\n[client]\nprogram = "{program}"')
    done = kingslayer(tmp_path, "run", "--nodes", "1", "--nemesis", "none")
    assert (done.returncode, done.stdout) == (4, ""), done
    assert re.search(f"error: kingslayer.toml: {cause}", done.stderr), done.stderr


@pytest.mark.docker
@SOAK
def test_a_compose_file_is_the_cluster(tmp_path, static_etcd):  # noqa: F811
    """Its services find each other by name, and a killed one comes back at its address with its data."""
    if not shutil.which("docker-compose") and subprocess.run(["docker", "compose"], capture_output=True).returncode:
        pytest.skip("Docker Compose is not installed")
    names = ("a", "b", "c")
    env = {"ETCD_INITIAL_CLUSTER": ",".join(f"{name}=http://{name}:2380" for name in names)}
    services = {
        name: {"image": "${TAG}", "command": f"/etcd --name {name} {ETCD_FLAGS.format(name=name)}", "environment": env}
        for name in names
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    (tmp_path / ".env").write_text(f"TAG={static_etcd}")
    path = write(tmp_path, f'[server]\ncompose = "compose.yaml"\n{SPEAKS_ETCD}')
    run = judged(tmp_path, path, "--nemesis", "kill", "--rate", "100", "--seed", "1", limit_s=4, interval_s=2, ok=20)
    assert {"kind": "kill", "verified": True} in run.summary["faults"]


@SOAK
@pytest.mark.docker
@pytest.mark.parametrize("backend", ["docker", "netns"])
def test_an_image_is_the_server(backend, tmp_path, static_etcd):  # noqa: F811
    """An image without a shell starts with the described command and config file."""
    start = f"/etcd --name {{name}} --initial-cluster {{peers}} {ETCD_FLAGS}"
    server = (
        f'image = "{static_etcd}"\nstart = "{start}"\npeer = "{{name}}=http://{{name}}:2380"\nconfig = {{ a = "" }}'
    )
    words = (write(tmp_path, f"[server]\n{server}\n{SPEAKS_ETCD}"), "--backend", backend, "--workload", "lock", *SMALL)
    judged(tmp_path, *words, limit_s=9, interval_s=3, ok=20)


@SOAK
def test_a_server_speaks_redis_without_sentinel(tmp_path):
    """One plain server with a config file is tested by the facets of Redis, after a command said that it is ready."""
    installed = Redis().installed
    text = f"""
        [server]
        start = {json.dumps([*installed.command, "{folder}/redis.conf"])}
        files = {json.dumps([*map(str, installed.paths)])}
        config = {{ "redis.conf" = "bind {{ip}}\\nprotected-mode no\\nappendonly yes\\nappendfsync always" }}
        ready = ["bash", "-c", 'exec 3<> "/dev/tcp/$0/6379"', "{{ip}}"]
        [server.env]
        {"".join(f"{name} = {json.dumps(value)}" for name, value in installed.environment.items())}
        [client]
        speaks = "redis"
        port = 6379
    """
    judged(tmp_path, write(tmp_path, text), "--nodes", "1", "--nemesis", "kill", limit_s=4, interval_s=2, ok=20)


@SOAK
@pytest.mark.parametrize("workload", ["lease", "watch", "task-claim", "txn-append", "keyspace", "membership"])
def test_a_program_reaches_every_facet(workload, tmp_path):
    """The workloads of the facets that the example lacks are valid through a client program."""
    program = json.dumps([sys.executable, str(ROOT / "tests/support/real/bridge_client.py")])
    text = f"{by_program().partition('[client]')[0]}[client]\nprogram = {program}\nfacets = {list(Coordinator.clients)}"
    words = ("--workload", workload, "--nemesis", "none", "--concurrency", "6", *SMALL)
    judged(tmp_path, write(tmp_path, text), *words, limit_s=8, interval_s=2, ok=20)


@SOAK
def test_a_program_that_resends_is_found(tmp_path):
    """`try` holds a client program to the proof that each request is sent once."""
    source = (EXAMPLE / "client.rs").read_text()
    once = "match perform(&mut node, &Object::parse(&line?)) {"
    twice = "let it = Object::parse(&line?); match perform(&mut node, &it).or_else(|_| perform(&mut node, &it)) {"
    (tmp_path / "client.rs").write_text(source.replace(once, twice))
    build_client(tmp_path / "client.rs", tmp_path)
    only_registers = by_program().replace(', "lock", "election"', "")
    write(tmp_path, only_registers.replace('[client.lock]\nwithout = ["final_expiry"]\n', ""))
    done = kingslayer(tmp_path, "try")
    assert (done.returncode, bool(re.search(r"WRONG +write .*again", done.stdout))) == (4, True), done.stdout
