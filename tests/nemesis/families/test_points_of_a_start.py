"""A crash-point can leave out the file operations of a server's start, or aim at those of a recovery."""

import json
import shutil

import pytest

from tests.clusters.systems.described.test_described import write
from tests.source import ROOT
from tests.support.real.judged import judged

pytestmark = [pytest.mark.real, pytest.mark.netns]

DESCRIPTION = """
[server]
start = ["sh", "-c", "FIRST exec python3 $0 {ip} SHARED none", "./member_list.py"]
ready = 7000
[client]
port = 7000
register.read = { request = "GET /keys/{key:hex}", result = "/v", no = 404 }
register.write = { request = "PUT /keys/{key:hex}", json = { v = "{value}" } }
"""
LEAVES_DRAFTS = "[ -e draft ] && rm draft; while sleep 0.1; do touch draft; mv draft state; done &"
RECOVERY_FAULTS = """
[[fault]]
kind = "crash-point"
at = 0.5
lasts = 0.1
params = { target = "all", action = "kill", site = "rename of draft", within_s = 5 }

[[fault]]
kind = "crash-point"
at = 3.5
lasts = 0.1
params = { target = "all", action = "kill", site = "new", during = "start", pattern = "unlink", within_s = 0.5 }
"""
FAULTS = """
[[fault]]
kind = "kill"
at = 1
lasts = 0.1
params = { target = "all" }

[[fault]]
kind = "crash-point"
at = 1.1
lasts = 1
params = { target = "all", action = "kill", site = "new", once_serving = ONCE }
"""


def sites_of_run(folder, first, faults):
    """Return the sites of a run on a server whose start begins with a shell command."""
    shutil.copy(ROOT / "tests/support/real/member_list.py", folder)
    (folder / "shared").mkdir()
    (folder / "shared").chmod(0o777)  # the server runs as another user
    (folder / "faults.toml").write_text(faults)
    file = write(folder, DESCRIPTION.replace("FIRST", first).replace("SHARED", str(folder / "shared")))

    small = ("--backend=netns", "--nodes=1", "--rate=20", "--concurrency=3", "--seed=1", "--schedule=faults.toml")
    judged(folder, file, *small, limit_s=6, verdicts=["valid"])
    return json.loads((folder / "store/latest/sites.json").read_text())


@pytest.mark.parametrize(("once_serving", "hits"), [("true", 0), pytest.param("false", 1, marks=pytest.mark.soak)])
def test_once_serving_spares_the_sites_of_a_start(once_serving, hits, tmp_path):
    """This server writes to its folder only while it starts. The twin must arm its failpoint within 2 s."""
    sites = sites_of_run(tmp_path, "sleep 2; mktemp -d -p .;", FAULTS.replace("ONCE", once_serving))
    assert sum(site["hits"] for site in sites.values()) == hits


def test_a_crash_is_repeated_to_reach_a_site_of_its_recovery(tmp_path):
    """Only a start after a kill between `touch` and `mv` removes the draft, and a plain kill hardly ever comes then."""
    sites = sites_of_run(tmp_path, LEAVES_DRAFTS, RECOVERY_FAULTS)
    assert sites["unlink of draft"]["hits"] == 1
