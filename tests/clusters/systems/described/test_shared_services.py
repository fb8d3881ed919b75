"""Whole runs of stateless replicas over real databases, and of a server in its own virtual environment."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.clusters.systems.described import postgres
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.source import ROOT
from tests.support.real.judged import judged, latest, scheduled, verified
from tests.support.real.web_containers import IMAGE, ensure_image
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]
SOAK = pytest.mark.soak
PROGRAMS = postgres.programs()
WITH_POSTGRES = pytest.mark.skipif(PROGRAMS is None, reason="PostgreSQL is not installed")

SMALL = ("--backend", "netns", "--workload", "register", "--rate", "100", "--concurrency", "6", "--seed", "1")
REST = """ready = 7000
[client]
port = 7000
[client.register]
read = { request = "POST /read", json = { key = "{key}" }, no = 404 }
write = { request = "POST /write", json = { key = "{key}", new = "{value}" } }
cas = { request = "POST /cas", json = { key = "{key}", old = "{old}", new = "{new}" }, no = 404 }
"""
CREATE = "-U postgres -c 'create table kv (key text primary key, value text)'"
POSTGRES = f'system = "postgres"\nmigrate = "{PROGRAMS}/psql -h {{db}} {CREATE}"'
REDIS = 'system = "redis"'
N2 = {"target": "one", "nodes": ["n2"]}
FAULTS = {
    "query-reset": N2,
    "service-kill": {},
    "query-pause": N2 | {"least_s": 1},
    "service-cut": N2,
    "statement": N2 | {"action": "refuse"},
}


@pytest.fixture(autouse=True)
def _replica(tmp_path):
    shutil.copy(ROOT / "tests/support/real/replica.py", tmp_path)


def over(folder: Path, service: str, behaviour: str = "", program: str = "python3 ./replica.py") -> str:
    """Write the description of replicas over one service, and return its path."""
    start = f"{program} {{ip}} {'postgres' if 'postgres' in service else 'redis'} {{db}} {behaviour}"
    return write(folder, f'[services.db]\n{service}\n[server]\nstart = "{start}"\n{REST}')


def in_turn(folder: Path, *kinds: str) -> tuple[str, str]:
    """Return the option for these faults, of which each takes 3 s. A database may need much longer to recover."""
    times = ({"start_s": 3 * at + 0.5, "stop_s": 3 * at + 2.5} for at in range(len(kinds)))
    return scheduled(folder, *({"kind": kind, "params": FAULTS[kind]} | next(times) for kind in kinds), waits=True)


@pytest.mark.parametrize(
    "service",
    [pytest.param(POSTGRES, marks=WITH_POSTGRES), pytest.param(f'{REDIS}\nsurvives = ["kill"]', marks=SOAK)],
    ids=["postgres", "redis"],
)
def test_replicas_that_exit_without_their_database_are_valid(service, tmp_path):
    """Every fault of services is verified, the panics are excused, and the database's log is stored."""
    words = (over(tmp_path, service, "exits"), "--nodes", "2", *SMALL, *in_turn(tmp_path, *FAULTS))
    judged(tmp_path, *words, limit_s=16, shows=verified(len(FAULTS)))
    logs = latest(tmp_path).path / "nodes"
    assert "panic" in (logs / "n1/server.log").read_text()
    assert (logs / "db/server.log").read_text().lower().count("ready to accept connections") == 2
    events = latest(tmp_path).history().non_client_events
    heals = [op.value["evidence"] for op in events if (op.f, op.type) == ("heal", "ok")]
    excuse_ends = [heal["logs"].get(f"{node}/server.log") for heal in heals for node in heal["restarted"]]
    assert excuse_ends
    assert all(excuse_ends)


def at_statements(folder: Path, *actions: str) -> tuple[str, str]:
    """Return the option for a short fault `statement` with each action."""
    params = {"target": "all", "nodes": ["n1", "n2"], "hold_ms": 200, "statements": ["one that a fix has removed"]}
    steps = (
        {"kind": "statement", "start_s": 2 * at + 1, "stop_s": 2 * at + 2, "params": params | {"action": action}}
        for at, action in enumerate(actions)
    )
    return scheduled(folder, *({"episode": at + 1} | step for at, step in enumerate(steps)))


@WITH_POSTGRES
def test_each_action_hits_statements(tmp_path):
    """Correct replicas stay valid. The verdict counts the statements, and the stored schedule names them."""
    faults = at_statements(tmp_path, "refuse", "lose", "delay", "vanish")
    run = judged(tmp_path, over(tmp_path, POSTGRES), "--nodes", "2", *SMALL, *faults, limit_s=9, shows=verified(4))
    (counts,) = (check["counts"] for check in run.summary["checks"] if check["name"] == "statements")
    assert counts["statements_seen"] >= counts["statements_hit"] >= 3
    steps = json.loads((latest(tmp_path).path / "schedule.json").read_text())["steps"]
    assert all(step["params"]["statements"] for step in steps)
    assert "select value from kv where key = ?" in steps[0]["params"]["statements"]


@SOAK
@WITH_POSTGRES
@pytest.mark.parametrize(
    ("bound", "timeout_ms", "verdict"),
    [("", 0, "valid"), ("open_session_s = 2", 2000, "valid"), ("open_session_s = 2", 0, "invalid")],
)
def test_an_open_session_accuses_only_with_a_bound(bound, timeout_ms, verdict, tmp_path):
    """A replica vanishes while it has locked the table. Only a declared bound that nothing enforces is a bug."""
    service = f"{POSTGRES}\noptions = {{ idle_in_transaction_session_timeout = {timeout_ms} }}"
    file = tmp_path / over(tmp_path, service, "locks")
    file.write_text(f"{bound}\n{file.read_text()}")
    params = N2 | {"action": "vanish", "statements": ["select value from kv where key = ?"]}
    faults = scheduled(tmp_path, {"kind": "statement", "start_s": 2, "stop_s": 3, "params": params})
    judged(tmp_path, str(file), "--nodes", "2", *SMALL, *faults, limit_s=7, verdicts=[verdict], shows=verified(1))


def test_an_unknown_protocol_gets_the_query_faults(tmp_path):
    """The relay does not parse a command whose name is in quotes, and the verdict says which faults came instead."""
    faults = at_statements(tmp_path, "lose", "delay")
    run = judged(tmp_path, over(tmp_path, REDIS), "--nodes", "2", *SMALL, *faults, limit_s=5, shows=verified(2))
    (why,) = (check["why"] for check in run.summary["checks"] if check["name"] == "each statement")
    assert gives(why, "query-reset", "query-pause")


def test_ordinary_faults_spare_a_database_without_a_disk(tmp_path):
    """Neither a kill of all nodes nor the resets after a partition reach it."""
    faults = scheduled(
        tmp_path,
        {
            "kind": "partition",
            "start_s": 0.5,
            "stop_s": 1,
            "params": {"shape": "one", "order": ["n1", "n2"], "heal": "quick"},
        },
        {"kind": "kill", "start_s": 2, "stop_s": 2.2, "params": {"target": "all", "nodes": ["n1", "n2"]}},
    )
    judged(tmp_path, over(tmp_path, REDIS, "exits"), "--nodes", "2", *SMALL, *faults, limit_s=4, shows=verified(2))


MISTAKES = {"commit-answer-lost": "retries", "pause-between-queries": "guards", "replica-loses-database": "caches"}


@SOAK
@pytest.mark.parametrize("scenario", MISTAKES)
def test_a_scenario_finds_its_mistake(scenario, tmp_path):
    """The registers of such replicas are not linearizable. A pause catches one holder for each key of five clients."""
    load = ("--backend", "netns", "--workload", "register", "--rate", "100", "--seed", "1")
    words = (over(tmp_path, REDIS, MISTAKES[scenario]), "--nodes", "3", *load, "--nemesis", scenario)
    assert "lineariz" in json.dumps(judged(tmp_path, *words, limit_s=20, verdicts=["invalid"]).summary["anomalies"])


@SOAK
@WITH_POSTGRES
@pytest.mark.parametrize("scenario", [*MISTAKES, "replica-clock-is-wrong", "database-restarts"])
def test_a_scenario_passes_correct_replicas(scenario, tmp_path):
    """Each scenario reaches its situation, and accuses nobody."""
    judged(tmp_path, over(tmp_path, POSTGRES), "--nodes", "3", *SMALL, "--nemesis", scenario, limit_s=6)


@pytest.mark.parametrize(
    ("table", "facts"),
    [
        ('init = "ls missing"\nstart = "sleep 99"\nready = 1', ["init", "missing"]),
        ('start = "false"\nready = 1', ["exit code 1"]),
        ('start = "sleep 99"\nready = "true"\nmigrate = "ls missing"', ["migrate", "missing"]),
    ],
)
def test_a_service_that_does_not_boot_accuses_nobody(table, facts, tmp_path):
    """The message names the table and the cause."""
    done = kingslayer(tmp_path, "run", over(tmp_path, table), "--nodes", "1", *SMALL)
    assert done.returncode > 1
    assert gives(done.stderr, "[services.db]", *facts)


SHOW = f"{PROGRAMS}/psql -h {{db}} -p 5433 -U postgres -Atc 'show fsync' -c 'show random_page_cost' -o seen"
GET = """
import socket, sys
with socket.create_connection((sys.argv[1], 6380)) as redis, open("seen", "wb") as seen:
    redis.sendall(b'AUTH "a b"\\r\\nCONFIG GET appendonly\\r\\nCONFIG GET save\\r\\nQUIT\\r\\n')
    seen.write(redis.makefile("rb").read())
"""


@pytest.mark.parametrize(
    ("table", "values"),
    [
        pytest.param(
            f'system = "postgres"\nmigrate = "{SHOW}"\n'
            "options = { port = 5433, fsync = false, random_page_cost = 1.5 }",
            {"off", "1.5"},
            marks=WITH_POSTGRES,
        ),
        (
            f'{REDIS}\noptions = {{ port = 6380, appendonly = true, save = "77 3", requirepass = "a b" }}\n'
            'migrate = "python3 get.py {db}"',
            {"yes", "77 3"},
        ),
    ],
    ids=["postgres", "redis"],
)
def test_a_built_in_service_takes_its_servers_settings(table, values, tmp_path):
    """The service becomes ready on another port, and reports the values."""
    (tmp_path / "get.py").write_text(GET)
    file = write(tmp_path, f'[services.db]\n{table}\n[server]\nstart = "false"\n{REST}')
    done = kingslayer(tmp_path, "run", file, "--nodes", "1", *SMALL, "--nemesis", "none")
    assert "[services.db]" not in done.stderr
    assert values <= {*(tmp_path / "seen").read_text().splitlines()}


STORE = """
import os, shlex, socketserver, sys
data = {}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for count, line in enumerate(self.rfile):
            if str(count) in sys.argv:
                os._exit(7)
            _, key, *value = shlex.split(line.decode())
            data.update(dict(zip([key], value)))
            self.wfile.write(f"$\\r\\n{data[key]}\\r\\n".encode() if key in data else b"$-1\\r\\n")
socketserver.ThreadingTCPServer((sys.argv[1], 6379), Handler).serve_forever()
"""


@pytest.mark.parametrize("dies_at", ["never", "30"])
def test_a_command_is_a_service(dies_at, tmp_path):
    """A shared service gets no clients. If it ends by itself, the run is an error, although the replicas panic."""
    (tmp_path / "db.py").write_text(STORE)
    file = over(tmp_path, f'start = "python3 ./db.py {{ip}} {dies_at}"\nready = 6379', "exits")
    words = (file, "--nodes", "2", *SMALL, "--option", "cas=no", "--nemesis", "none")
    if dies_at == "never":
        judged(tmp_path, *words, limit_s=2)
    else:
        done = kingslayer(tmp_path, "run", *words, "--time-limit", "60")
        assert done.returncode > 1, done.stdout
        assert gives(done.stdout + done.stderr, "service db", "7")


COMPOSE = f"""
x-host: &host
  image: {IMAGE}
  volumes: ["/usr:/usr:ro", "/lib:/lib:ro", "/usr/lib64:/lib64:ro", "./replica.py:/replica.py", "certs:/certs:ro"]
services:
  api:
    <<: *host
    command: /usr/bin/python3 /replica.py 0.0.0.0 postgres db
    deploy: {{replicas: 2}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  migrate:
    <<: *host
    command: {PROGRAMS}/psql -h db {CREATE}
    depends_on: {{db: {{condition: service_healthy}}}}
  db:
    <<: *host
    environment: {{PGDATA: /data, PGHOST: /tmp, PATH: "{PROGRAMS}:/bin"}}
    command:
      - busybox
      - sh
      - -c
      - |
        ln -sf busybox /bin/sh
        test -d /data || initdb -N -U postgres && echo host all all samenet trust >> /data/pg_hba.conf
        exec postgres -h 0.0.0.0 -k /tmp
    healthcheck: {{test: pg_isready, interval: 1s}}
  dashboard: {{image: not-needed, depends_on: [api]}}
volumes: {{certs: {{}}}}
"""


@WITH_POSTGRES
@pytest.mark.docker
def test_a_compose_file_works_as_it_is(tmp_path):
    """Its replicas are the nodes. The migration waits for the health check, which sees the database's own socket."""
    if not shutil.which("docker-compose") and subprocess.run(["docker", "compose"], capture_output=True).returncode:
        pytest.skip("Docker Compose is not installed")
    ensure_image()
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    file = write(tmp_path, f'[services.db]\nsurvives = ["kill"]\n[server]\ncompose = "compose.yaml"\n{REST}')
    judged(tmp_path, file, *SMALL, *in_turn(tmp_path, "service-kill", "statement"), limit_s=7, shows=verified(2))
    assert latest(tmp_path).history().faults[-1].params["hits"]
    assert {path.name for path in (latest(tmp_path).path / "nodes").iterdir()} == {"n1", "n2", "db"}


@pytest.mark.parametrize("program", [".venv/bin/python -m app", ".venv/bin/serve"])
def test_a_server_starts_from_its_virtual_environment(program, tmp_path):
    """A server finds its packages, an editable one and the project's modules, in a folder closed to other users."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / ".venv"], check=True)
    (packages,) = tmp_path.glob(".venv/lib/*/site-packages")
    (source := tmp_path / "else/where").mkdir(parents=True)
    (packages / "dependency.py").touch()
    (source / "edited.py").touch()
    (packages / "edited.pth").write_text(f"{source}\n")
    (tmp_path / "app.py").write_text("import dependency, edited, runpy\nrunpy.run_module('replica', {}, '__main__')")
    (script := tmp_path / ".venv/bin/serve").write_text(f"#!{tmp_path}/.venv/bin/python\nimport app")
    script.chmod(0o755)
    judged(tmp_path, over(tmp_path, REDIS, program=program), "--nodes", "1", *SMALL, "--nemesis", "none", limit_s=1)


def test_the_projects_modules_hide_nothing_from_a_script(tmp_path):
    """A shell would not put the project's folder on the path of a script in another folder either."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / ".venv"], check=True)
    (tmp_path / "socketserver.py").write_text("raise SystemExit('not the standard library')")
    (tmp_path / "app").mkdir()
    shutil.move(tmp_path / "replica.py", tmp_path / "app")
    file = over(tmp_path, REDIS, program=".venv/bin/python -u app/replica.py")
    judged(tmp_path, file, "--nodes", "1", *SMALL, "--nemesis", "none", limit_s=1)
