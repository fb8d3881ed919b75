"""Descriptions of real lock services and task queues that have only some of the optional parts."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.clusters.systems.described.test_described import kingslayer
from tests.source import ROOT
from tests.support.real.judged import judged, latest, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]
SOAK = pytest.mark.soak

SMALL = ("--backend=netns", "--nodes=1", "--seed=1", "--rate=100", "--concurrency=8")
SERVER = '[server]\nstart = "python3 ./small_server.py {ip}"\nready = 7000\n[client]\nport = 7000\n'
SESSION = 'session = { request = "POST /session/{ttl_s}", result = "/id" }\n'
CLIENTS = {
    "is_held": "[client.lock]\n" + SESSION + """
try_acquire = { request = "POST /lock/{key}/{session}", no = 409 }
extend = { request = "POST /renew/{session}/{ttl_s}", no = 409 }
release = { request = "POST /renew/{session}/0", no = 409 }
""",
    "terms": "[client.election]\n" + SESSION + """
campaign = { request = "POST /lock/{election}/{session}", no = 409 }
renew = { request = "POST /renew/{session}/{ttl_s}", no = 409 }
resign = { request = "POST /renew/{session}/0", no = 409 }
""",
    "attach": """[client.leases]
grant = { request = "POST /session/{ttl_s}", result = { id = "/id" } }
keep_alive = { request = "POST /renew/{lease}/2", no = 409 }
""",
    "steal": """[client.tasks]
submit = { request = "POST /submit", result = "/id" }
claim = { request = "POST /claim", result = { task = "/id", token = "/token" }, no = 409 }
complete = { request = "POST /complete/{claim.task}/{claim.token}", no = 409 }
[client.tasks.status]
request = "POST /status/{task}"
result = { state = "/state" }
states = { queued = "submitted", running = "claimed", done = "completed" }
""",
}  # fmt: skip
"""By a part that it lacks, the description of a client."""


def described(folder, client):
    """Write the server with its description, and return the first words of its run."""
    shutil.copy(ROOT / "tests/support/real/small_server.py", folder)
    (folder / "small.toml").write_text(SERVER + client)
    return "small.toml", *SMALL


@pytest.mark.parametrize("lacking", list(CLIENTS))
def test_a_correct_server_is_valid(tmp_path, lacking):
    """The run chooses the workload, and its verdict names what did not apply."""
    summary = judged(tmp_path, *described(tmp_path, CLIENTS[lacking]), "--nemesis=none", limit_s=3).summary
    assert lacking in {check["name"] for check in summary["checks"] if check["result"] == "not applicable"}


def test_a_lock_may_end_with_the_connection_of_a_killed_program(tmp_path):
    """The description does not say so."""
    relay = 'exec 3<>"/dev/tcp/$1/7001"; while read -r line; do echo "$line" >&3; read -r line <&3; echo "$line"; done'
    (tmp_path / "client.sh").write_text(relay)
    words = described(tmp_path, 'program = "bash client.sh {ip}"\nfacets = ["lock"]\n[client.lock]\nhas = []')
    pause = {"kind": "pause", "start_s": 1, "stop_s": 2.5, "params": {"target": "all", "nodes": ["n1"]}}
    judged(tmp_path, *words, *scheduled(tmp_path, pause), limit_s=4)
    assert latest(tmp_path).record().expected.features.needs_connection


@SOAK
@pytest.mark.parametrize(
    ("old", "new", "facts"),
    [('queued = "submitted", ', "", ["status", "states"]), ('"/token"', '"/receipt"', ["claim", "/receipt"])],
)
def test_a_wrong_description_accuses_nobody(tmp_path, old, new, facts):
    """The first calls find it."""
    done = kingslayer(tmp_path, "run", *described(tmp_path, CLIENTS["steal"].replace(old, new)))
    assert done.returncode > 1
    assert gives(done.stderr, *facts)


@pytest.mark.parametrize("kind", ["lock", "tasks"])
def test_a_template_works_at_once(tmp_path, kind):
    """Its stand-in survives a kill."""
    assert kingslayer(tmp_path, "new", "system", "mine", "--kind", kind).returncode == 0
    judged(tmp_path / "mine", "kingslayer.toml", *SMALL, "--nemesis=kill", limit_s=3, interval_s=2)


@SOAK
@pytest.mark.parametrize(("kind", "bug"), [("lock", "anyone-releases"), ("tasks", "no-renewal")])
def test_a_template_passes_try_and_shows_its_bug(tmp_path, kind, bug):
    """The commands are those of its comment."""
    kingslayer(tmp_path, "new", "system", "mine", "--kind", kind)
    done = kingslayer(tmp_path / "mine", "try")
    assert done.returncode == 0, done.stdout
    judged(tmp_path / "mine", "kingslayer.toml", "--nodes=1", f"--option=bug={bug}", limit_s=10, verdicts=["invalid"])


@SOAK
@pytest.mark.parametrize(("example", "bug"), [("task_queue", "retried-insert"), ("lock_service", "setnx-then-expire")])
def test_the_suite_tells_an_example_from_its_bug(tmp_path, example, bug):
    """Its one command installs what it needs."""
    script = Path(__file__).parents[4] / "examples" / example / "test.sh"
    for value, verdict in (("none", "VALID"), (bug, "INVALID")):
        argv = [script, "-k", "commit-answer-lost", f"--cluster-option=bug={value}", f"--cluster-store={tmp_path}"]
        assert f"\n{verdict}" in subprocess.run(argv, capture_output=True, text=True, check=False).stdout
