"""Verdicts on a small described server that is slow, or forgets, or answers in an unusual way."""

import shutil

import pytest

from tests.source import ROOT
from tests.support.real.judged import judged, latest, scheduled

pytestmark = [pytest.mark.real, pytest.mark.netns]

SERVER = '[server]\nstart = "python3 ./plain_server.py {ip} %s"\nready = 7000\n[client]\nport = 7000\n'
REQUESTS = """
[client.register]
read = { request = "POST /read", json = { key = "{key}" }, no = 404 }
write = { request = "POST /write", json = { key = "{key}", value = "{value}" } }
cas = { request = "POST /write", json = { key = "{key}", old = "{old}", value = "{new}" }, result = "/succeeded" }
[client.keyspace.commit]
request = "POST /commit"
json = "{parts}"
no = 409
result = { revision = "/revision", parts = "/parts" }
[client.lock]
try_acquire = { request = "POST /take", json = { key = "{key}", ttl = "{ttl_s}" }, result = { id = "/id" }, no = 409 }
extend = { request = "POST /extend", json = { key = "{grant.key}", id = "{grant.id}", ttl = "{ttl_s}" }, no = 409 }
is_held = { request = "POST /held", json = { key = "{grant.key}", id = "{grant.id}" }, no = 409 }
release = { request = "POST /release", json = { key = "{grant.key}", id = "{grant.id}" }, no = 409 }
"""
SLOW_CLIENT = """
import http.client, json, sys, time
time.sleep(3)
for request in map(json.loads, sys.stdin):
    answer = {"type": "ok"}
    try:
        if request["f"] != "open":
            connection = http.client.HTTPConnection(sys.argv[1], 7000)
            connection.request("POST", "/" + request["f"], json.dumps(request))
            reply = connection.getresponse()
            answer = {"type": "ok", "value": json.load(reply)} if reply.status == 200 else {"type": "no"}
    except (OSError, http.client.HTTPException):
        answer = {"type": "info"}
    print(json.dumps(answer), flush=True)
"""
KILL = {"kind": "kill", "start_s": 0.5, "stop_s": 1, "params": {"target": "all", "nodes": ["n1"]}}


def described(folder, client=REQUESTS, service_s=0.0):
    """Write the server with its description, and return the first words of its run."""
    shutil.copy(ROOT / "tests/support/real/plain_server.py", folder)
    (folder / "plain.toml").write_text(SERVER % service_s + client)
    return "plain.toml", "--backend=netns", "--nodes=1", "--seed=1"


@pytest.mark.parametrize("workload", ["register", "keyspace"])
def test_the_correct_server_is_not_accused(tmp_path, workload):
    """Its refused cas says `false` with the status 200, and its facets share their keys."""
    judged(tmp_path, *described(tmp_path), "--workload", workload, "--nemesis=none", "--rate=60", limit_s=2)


def test_the_load_adapts_to_a_slow_server_and_is_stored(tmp_path):
    """The default load would swamp a server that needs 150 ms for each request."""
    judged(tmp_path, *described(tmp_path, service_s=0.15), "--workload=lock", "--nemesis=pause", limit_s=3)
    config = latest(tmp_path).record().config
    assert (config.concurrency, config.rate < 50) == (20, True)


def test_a_kill_waits_for_a_client_program_that_starts_slowly(tmp_path):
    """The kill waits until the server has something to forget."""
    (tmp_path / "client.py").write_text(SLOW_CLIENT)
    words = described(tmp_path, 'program = "python3 client.py {ip}"\ncas = false\n')
    words += ("--rate=20", "--concurrency=3", *scheduled(tmp_path, KILL))
    _, summary = judged(tmp_path, *words, limit_s=2, verdicts=["invalid"])
    assert "lost state" in [anomaly["kind"] for anomaly in summary["anomalies"]]
