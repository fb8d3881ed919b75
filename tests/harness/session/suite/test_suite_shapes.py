"""The suite and a bare `kingslayer run` fit themselves to a described server."""

import re
import shutil

import pytest

from tests.clusters.systems.described.test_plain_servers import REQUESTS, described
from tests.source import ROOT
from tests.support.real.inner_pytest import passed, run_pytest
from tests.support.real.judged import judged, latest, verified

pytestmark = [pytest.mark.real, pytest.mark.netns]

OPTIONS = ("--cluster-system=plain.toml", "--cluster-backend=netns", "--cluster-seed=1", "--cluster-rate=50")
WORKLOADS = {"tasks": "task-claim", "queue": "queue", "lock": "lock", "leases": "lease", "election": "election"}
BACKUPS = """
[server]
start = "/usr/bin/python3 primary_backup.py {ip} {peers}"
peer = "{ip}"
ready = 7000
[client]
port = 7000
not_leader = 421
[client.register]
read = { request = "GET /k/{key}", no = 404 }
write = { request = "PUT /k/{key}", json = "{value}" }
[status]
request = "GET /status"
role = "/state"
leader = "/leader"
"""


def collected(folder, facets, nodes):
    described(folder, f'program = "python3"\nfacets = {facets}\n')
    listed = run_pytest(folder, *OPTIONS, f"--cluster={nodes}", "--cluster-full", "--collect-only", "-q").stdout
    return set(re.findall(r"test_scenario\[(.*)\]", listed))


def test_each_workload_of_a_coordinator_gets_the_scenarios(tmp_path):
    """This also holds without [status]. A queue has no leases that a clock could end."""
    cases = collected(tmp_path, [*WORKLOADS], 3)
    assert {f"{name}-{each}" for name in ("late-messages", "successor-dies") for each in WORKLOADS.values()} <= cases
    assert "leases-under-pauses-queue" not in cases


def test_a_single_server_gets_its_scenarios_and_one_reason_for_the_others(tmp_path):
    """The summary gives that reason once."""
    assert {"leases-under-pauses-task-claim", "split-votes"} & collected(tmp_path, ["tasks"], 1) == {
        "leases-under-pauses-task-claim"
    }
    said = run_pytest(tmp_path, *OPTIONS, "--cluster=1", "-k", "split-votes or successor-dies").stdout
    assert re.findall(r"SKIPPED +(.*?):.*3 nodes", said) == ["split-votes, successor-dies"]


def test_the_suite_injects_only_what_the_server_survives(tmp_path):
    """This one keeps its data in memory."""
    file = tmp_path / described(tmp_path)[0]
    file.write_text('survives = ["pause"]\n' + file.read_text())
    passed(tmp_path, tmp_path, *OPTIONS, "--cluster=1", "-k", "test_workload and register", limit_s=3)
    assert {step.kind for step in latest(tmp_path).record().schedule.steps} == {"pause"}


def test_a_bare_run_takes_the_workload_that_fits(tmp_path):
    """The server has only locks."""
    words = described(tmp_path, REQUESTS[REQUESTS.index("[client.lock]") :])
    judged(tmp_path, *words, "--nemesis=none", "--rate=50", limit_s=3)
    assert latest(tmp_path).record().config.workload == "lock"


def test_a_session_calls_a_system_by_the_name_in_its_description(tmp_path):
    """Its commands still name the file."""
    file = tmp_path / described(tmp_path)[0]
    file.write_text('name = "turnstile"\n' + file.read_text())
    passed(tmp_path, tmp_path, *OPTIONS, "--cluster=1", "--cluster-nemesis=none", "-k", "[register]", limit_s=2)
    page = next(tmp_path.glob("**/session-*/results.html")).read_text()
    assert ("turnstile" in page, f"{file.name} dev" in page) == (True, False)


def backups(folder, more=""):
    shutil.copy(ROOT / "tests/support/real/primary_backup.py", folder)
    (folder / "backups.toml").write_text(more + BACKUPS)
    return "backups.toml", "--backend=netns", "--nodes=3", "--rate=40", "--seed=1"


def test_a_failpoint_cuts_no_power_that_the_server_does_not_survive(tmp_path):
    """A failpoint only kills a server that does not promise to survive a power failure."""
    words = backups(tmp_path, 'not_in_all = { power = "no fsync of folders" }')
    (tmp_path / "own.toml").write_text(
        'fault = [{ kind = "crash-point", at = 1, lasts = 3, params = { target = "one", action = "power" } }]'
    )
    judged(tmp_path, *words, "--nemesis=own.toml", limit_s=5, shows=verified(1))
    assert "only killed" in (tmp_path / "store/latest/history.jsonl").read_text()


def test_a_full_disk_shows_a_follower_that_acknowledges_what_it_could_not_store(tmp_path):
    """A leader that stayed up would repair the followers when they restart."""
    judged(tmp_path, *backups(tmp_path), "--nemesis=follower-disk-full", limit_s=8, verdicts=["invalid"])
    # With keys that are overwritten, most runs would still find it.
    assert latest(tmp_path).record().config.options["witnesses"] == "yes"
