"""A described cluster must keep a removed node out until it is added again, and survive its restart in that join."""

import shutil

import msgspec
import pytest

from kingslayer.history.verdict import Summary
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.clusters.systems.described.test_described import write
from tests.source import ROOT
from tests.support.real.judged import judged

pytestmark = [pytest.mark.real, pytest.mark.netns]

DESCRIPTION = """
[server]
start = "python3 ./member_list.py {ip} SHARED MISTAKE"
join = "python3 ./member_list.py {ip} SHARED MISTAKE join"
ready = 7000
[client]
port = 7000
register.read = { request = "GET /keys/{key:hex}", result = "/v", no = 404 }
register.write = { request = "PUT /keys/{key:hex}", json = { v = "{value}" } }
[members]
list = "GET /members"
remove = "DELETE /members/{member.name}"
add = "PUT /members/{member.name}"
"""
REMOVAL = '[[fault]]\nkind = "membership"\nat = 1\nlasts = 1\nparams = { target = "one", nodes = ["n3"]MORE }\n'
TRACING = """
[[fault]]
kind = "crash-point"
at = 0.2
lasts = 0.1
params = { target = "one", nodes = ["n1"], action = "kill" }
"""


def standing_after(folder, mistake, verdict, more="", before="", keys=""):
    """Remove n3 and add it again. Return the state of each promise."""
    shutil.copy(ROOT / "tests/support/real/member_list.py", folder)
    (folder / "shared").mkdir()
    (folder / "shared").chmod(0o777)  # the servers run as another user
    (folder / "faults.toml").write_text(before + REMOVAL.replace("MORE", more))
    file = write(folder, DESCRIPTION.replace("SHARED", str(folder / "shared")).replace("MISTAKE", mistake) + keys)

    small = ("--backend=netns", "--nodes=3", "--rate=20", "--concurrency=3", "--seed=1", "--nemesis=faults.toml")
    run = judged(folder, file, *small, limit_s=3, verdicts=[verdict])
    found = standings([PromiseRun("register", msgspec.convert(run.summary, Summary))], {})
    return {standing.promise: standing.state for standing in found}


def test_a_removal_that_is_undone_breaks_its_promise(tmp_path):
    assert standing_after(tmp_path, "forgets-removals", "invalid")[cluster.REMOVAL] is PromiseState.BROKEN


@pytest.mark.parametrize(
    ("design", "keys", "verdict", "state"),
    [
        ("drops-first-removal", "committed = true", "invalid", PromiseState.BROKEN),
        ("drops-first-removal", "", "valid", PromiseState.HELD),
        pytest.param("none", "committed = true", "valid", PromiseState.HELD, marks=pytest.mark.soak),
    ],
)
def test_one_nodes_word_confirms_a_removal_only_if_it_is_said_to_be_committed(design, keys, verdict, state, tmp_path):
    """Many servers list a change before it is committed, and may rightly undo it."""
    assert standing_after(tmp_path, design, verdict, keys=keys)[cluster.REMOVAL] is state


def test_an_old_list_before_an_election_undoes_no_removal(tmp_path):
    kill = '[[fault]]\nkind = "kill"\nat = 1.5\nlasts = 0.1\nparams = { target = "one", nodes = ["n1"] }\n'
    states = standing_after(tmp_path, "elects-slowly", "valid", ', shares = ["servers"]', kill, "committed = true")
    assert states[cluster.REMOVAL] is PromiseState.HELD


def test_a_joiner_that_crashes_after_its_restart_is_accused(tmp_path):
    """The wait ends with the join. A short one would kill a slow server before it has written anything."""
    states = standing_after(tmp_path, "asserts-one-start", "invalid", ", restarts_joiner_ms = 60_000")
    assert states[cluster.NO_CRASH] is PromiseState.BROKEN


@pytest.mark.parametrize("design", ["refuses-half-a-join", pytest.param("none", marks=pytest.mark.soak)])
def test_a_joiner_may_go_on_or_ask_to_be_wiped(design, tmp_path):
    assert standing_after(tmp_path, design, "valid", ", restarts_joiner_ms = 800")[cluster.REMOVAL] is PromiseState.HELD


@pytest.mark.parametrize(
    ("design", "verdict", "state"),
    [("trusts-empty-file", "invalid", PromiseState.BROKEN), ("none", "valid", PromiseState.HELD)],
)
def test_a_joiner_is_killed_between_the_creation_of_a_file_and_its_write(design, verdict, state, tmp_path):
    assert standing_after(tmp_path, design, verdict, ", crashes_joiner = 5", TRACING)[cluster.NO_CRASH] is state
