"""Whole runs of servers as they are: without cas, with odd answers, shards, queues, logs and changing members."""

from __future__ import annotations

import json

import pytest

from kingslayer.clusters.systems.etcd import Etcd
from tests import inner
from tests.clusters.systems.described.test_described import EXAMPLE, SMALL, SOAK, kingslayer, write
from tests.repository.test_docs import blocks
from tests.repository.test_samples import shows
from tests.source import ROOT
from tests.support.real.judged import COMMAND, judged, latest, scheduled, under, verified
from tests.support.real.own_cache import environment
from tests.support.real.stand_in import ADMIN, BY_VALUE, BY_VERSION, LOG, NO_CAS, QUEUE, description
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

CALM = ("--nemesis", "none", *SMALL)


def events(folder, f):
    """Return the values of the successful events with this name in the newest run."""
    lines = (latest(folder).path / "history.jsonl").read_text().splitlines()
    return [op.get("value") for op in map(json.loads, lines) if (op["f"], op["type"]) == (f, "ok")]


def test_a_server_without_cas_and_with_odd_answers_is_valid(tmp_path):
    """Its peers are separate words. An error in place of JSON, and one in place of a value, are unknown outcomes."""
    run = judged(tmp_path, write(tmp_path, description(NO_CAS, "odd")), *CALM, limit_s=1.5)
    assert gives(run.summary["reasons"], "Error: shutting down", "Error: closed")
    assert (run.summary["ops"]["info"] >= 2, events(tmp_path, "cas")) == (True, [])


def test_peers_in_one_word_get_advice(tmp_path):
    """The error shows the command as it ran, and the placeholder that gives separate words."""
    text = description(NO_CAS).replace("python3 ", "false ").replace("{peers:words}", "{others}")
    write(tmp_path, text.replace("[server]", '[server]\nseparator = " "'))
    done = kingslayer(tmp_path, "run", *CALM)
    assert (done.returncode, gives(done.stderr, "false /", "{others:words}")) == (4, True), done.stderr


@SOAK
def test_the_described_coordinator_replaces_its_first_node(tmp_path):
    """The node leaves, joins with an empty disk, and has the same digest as the others in the end."""
    fault = {"kind": "membership", "start_s": 0.5, "stop_s": 0.6, "params": {"target": "one", "nodes": ["n1"]}}
    words = (str(EXAMPLE / "kingslayer.toml"), *scheduled(tmp_path, fault), *SMALL)
    judged(tmp_path, *words, limit_s=2, shows=verified(1))
    *_, one, two, three = events(tmp_path, "digest")
    assert one == two == three


@SOAK
@pytest.mark.parametrize("workload", ["register", "append", "queue", "log"])
def test_each_workload_is_valid_on_shards(workload, tmp_path):
    """The cas goes by versions, a delivery has a receipt, and offsets begin at 0."""
    path = write(tmp_path, description(BY_VERSION + QUEUE + LOG, "sharded"))
    judged(tmp_path, path, "--workload", workload, *CALM, limit_s=3, ok=50)


@SOAK
@pytest.mark.parametrize("workload", ["register", "queue", "log"])
def test_a_server_that_forgets_is_invalid(workload, tmp_path):
    """The stand-in has its data in memory, so a kill loses them."""
    kill = {"kind": "kill", "start_s": 2, "stop_s": 2.2, "params": {"target": "one", "nodes": ["n1"]}}
    words = (write(tmp_path, description(NO_CAS + QUEUE + LOG)), "--workload", workload, *scheduled(tmp_path, kill))
    judged(tmp_path, *words, *SMALL, limit_s=4, verdicts=["invalid"])


@SOAK
def test_try_follows_the_leader_of_each_key(tmp_path):
    """`try` finds no mistake in a sharded server, and still proves that each change is sent once."""
    write(tmp_path, description(BY_VALUE + QUEUE + LOG, "sharded"))
    done = kingslayer(tmp_path, "try")
    assert (done.returncode, done.stdout.count("sends each request once")) == (0, 3), done.stdout + done.stderr


@SOAK
@pytest.mark.parametrize("action", ["snapshot", "move-leader"])
def test_an_action_is_verified(action, tmp_path):
    """The step is sent to the node, or to the leader."""
    params = {"target": "one", "nodes": ["n2"], "actions": [action]}
    fault = scheduled(tmp_path, {"kind": "admin", "start_s": 0.5, "stop_s": 0.6, "params": params})
    judged(tmp_path, write(tmp_path, description(NO_CAS + ADMIN)), *fault, *SMALL, limit_s=2, shows=verified(1))


@SOAK
def test_a_node_is_upgraded(tmp_path):
    """The fault is verified only when the server names the next version."""
    fault = scheduled(tmp_path, {"kind": "upgrade", "start_s": 0.5, "stop_s": 0.6, "params": {"order": ["n2"]}})
    words = (write(tmp_path, description(NO_CAS + ADMIN)), "--upgrade-to", "2.0", *fault, *SMALL)
    judged(tmp_path, *words, limit_s=2, shows=verified(1))


ETCD = """
peer = "{name}=http://{ip}:2380"
ready = "GET /health"
[client]
port = 2379
[client.register]
write = { request = "POST /v3/kv/put", json = { key = "{key:base64}", value = "{value:base64}" } }
[client.register.read]
request = "POST /v3/kv/range"
json = { key = "{key:base64}" }
ok = '200 "kvs"'
no = 200
result = "/kvs/0/value:base64"
version = "/kvs/0/mod_revision"
[client.register.cas]
request = "POST /v3/kv/txn"
json.compare = [{ key = "{key:base64}", target = "MOD", mod_revision = "{old.version}" }]
json.success = [{ request_put = { key = "{key:base64}", value = "{new:base64}" } }]
ok = '200 "succeeded":true'
no = 200
[members]
list = { request = "POST /v3/cluster/member/list", json = {}, result = "/members", id = "/ID" }
remove = { request = "POST /v3/cluster/member/remove", json = { ID = "{member.id}" } }
announce = { request = "POST /v3/cluster/member/add", json = { peerURLs = ["http://{member.ip}:2380"] } }
[actions]
defragment = { request = "POST /v3/maintenance/defragment", json = {} }
"""


@SOAK
@pytest.mark.parametrize("family", ["membership", "admin"])
def test_etcd_is_described_by_its_requests(family, tmp_path):
    """Its cas compares revisions, and a new member is announced before it starts."""
    installed = Etcd().installed
    start = [*installed.command, "--name={name}", "--initial-cluster={peers}"]
    for flag, port in (("listen-client", 2379), ("advertise-client", 2379), ("listen-peer", 2380)):
        start.append(f"--{flag}-urls=http://{{ip}}:{port}")
    start.append("--initial-advertise-peer-urls=http://{ip}:2380")
    keys = {"start": start, "join": [*start, "--initial-cluster-state=existing"], "files": [*map(str, installed.paths)]}
    path = write(tmp_path, "[server]" + "".join(f"\n{key} = {json.dumps(each)}" for key, each in keys.items()) + ETCD)
    judged(tmp_path, path, "--nemesis", family, *SMALL, limit_s=15, interval_s=5, ok=100, shows=under(family))
    assert events(tmp_path, "cas")


@SOAK
def test_the_how_to_shows_real_output(tmp_path):
    """`try` prints the page's blocks: for a new description, and for one that sends the expected value as a string."""
    kingslayer(tmp_path, "new", "system", "my-db", "--toml")
    path = tmp_path / "my-db/kingslayer.toml"
    for block in blocks(ROOT / "docs/guides/describe.md", "text"):
        assert shows(kingslayer(path.parent, "try").stdout, block)
        path.write_text(path.read_text().replace("{old}", "{old:text}"))


def test_pytest_shows_a_warning_about_the_description_once(tmp_path):
    """Both tests boot the cluster and pass, so pytest hides their captured logs."""
    refused = 'create = { request = "PUT /keys/{key}", json = { value = "{new}", if_version = -1 }, no = 409 }\n'
    path = write(tmp_path, description(BY_VERSION + refused))
    (tmp_path / "test_it.py").write_text("def test_one(cluster):\n    cluster.boot()\n\ntest_two = test_one\n")
    argv = [COMMAND.with_name("pytest"), "--cluster=1", "--cluster-backend=netns", "test_it.py"]
    done = inner.run(argv, cwd=tmp_path, env=environment(tmp_path, path), capture_output=True, text=True)
    assert "2 passed" in done.stdout, done.stdout + done.stderr
    assert done.stderr.count("could not create a key") == 1
