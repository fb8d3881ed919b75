"""Whole runs in which a server outlives a full disk, or a cluster refuses to remove a member."""

import json
import shutil

import pytest

from kingslayer.clusters.backends.namespaces import has_loop_devices
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.source import ROOT

pytestmark = [pytest.mark.real, pytest.mark.netns]

LOG_SERVER = """
[server]
start = "python3 log_server.py MODE {ip}"
ready = 7000
[client]
port = 7000
[client.register]
read = { request = "GET /{key:hex}", no = 404 }
write = "PUT /{key:hex}/{value:text}"
"""
FULL_THEN_KILL = """fault = [
  { kind = "disk", at = 0.5, lasts = 1, params = { target = "all", trouble = "full" } },
  { kind = "kill", at = 3, lasts = 0.2, params = { target = "all" } },
]"""
REMOVE_LEADER = 'fault = [{ kind = "membership", at = 0.5, lasts = 1, params = { target = "leader" } }]'
MEMBERS = """
[members]
list = "ls members"
remove = ["sh", "-c", "test {member.name} != n1 && rm -f members/{member.name}"]
add = "touch members/{member.name}"
"""


def run(folder, faults, nodes, exit_code, flag="--nemesis"):
    """Run these faults, and return the results of the first injection and of the first heal.

    Without witnesses, a new write could cover the loss of the only key before anyone reads it.
    """
    (folder / "plan.toml").write_text(faults)
    load = ("--time-limit=5", "--rate=100", "--concurrency=4", "--seed=1", "--option=witnesses=yes")
    done = kingslayer(folder, "run", f"--nodes={nodes}", flag, "plan.toml", *load)
    assert done.returncode == exit_code, done.stdout + done.stderr

    events = [json.loads(line) for line in (folder / "store/latest/history.jsonl").read_text().splitlines()]
    return [next(op["value"] for op in events if (op["f"], op["type"]) == (f, "ok")) for f in ("inject", "heal")]


def describe_log_server(folder, mode, promise=""):
    if not has_loop_devices():
        pytest.skip("a full disk needs loop devices")
    shutil.copy(ROOT / "tests/data/log_server.py", folder)
    write(folder, promise + LOG_SERVER.replace("MODE", mode))


@pytest.mark.parametrize(
    ("mode", "promise", "exit_code", "survivors"),
    [
        ("correct", "outlives_full_disk = true", 0, ["n1"]),
        ("leaves-hole", "", 1, ["n1"]),
        ("gives-up", "", 0, []),
        ("exits", "", 0, []),
        ("exits", "outlives_full_disk = true", 1, []),
    ],
)
def test_a_live_heal_accuses_only_for_harm_or_a_broken_promise(mode, promise, exit_code, survivors, tmp_path):
    """The run stores the kind of heal for its replay."""
    describe_log_server(tmp_path, mode, promise)
    _, healed = run(tmp_path, FULL_THEN_KILL, nodes=1, exit_code=exit_code)
    assert healed["evidence"]["survivors"] == survivors
    stored = json.loads((tmp_path / "store/latest/schedule.json").read_text())
    assert stored["steps"][0]["params"]["heal"] == "live"


def test_a_replay_without_the_parameter_restarts_the_server(tmp_path):
    """Releases stored their schedules in that form."""
    describe_log_server(tmp_path, "leaves-hole")
    _, healed = run(tmp_path, FULL_THEN_KILL, nodes=1, exit_code=0, flag="--schedule")
    assert healed["evidence"]["restarted"] == ["n1"]


def describe_members(tmp_path, members):
    """Describe a cluster that n1 always leads, and return its folder."""
    kingslayer(tmp_path, "new", "system", "db", "--toml")
    folder = tmp_path / "db"
    (folder / "members").mkdir()
    for name in ("n1", "n2", "n3"):
        (folder / "members" / name).touch()
    write(folder, (folder / "kingslayer.toml").read_text() + members)
    return folder


def test_a_leader_may_refuse_its_removal(tmp_path):
    """A follower leaves instead, and the run is valid."""
    injected, _ = run(describe_members(tmp_path, MEMBERS), REMOVE_LEADER, nodes=3, exit_code=0)
    assert (injected["refused"], injected["removed"]) == (["n1"], ["n2"])


@pytest.mark.parametrize(("command", "works"), [("rm -f", True), ("false", False)])
def test_try_replaces_a_member(command, works, tmp_path):
    """A step that never removes a follower is a mistake of the description."""
    done = kingslayer(describe_members(tmp_path, MEMBERS.replace("rm -f", command)), "try")
    assert (done.returncode == 0) == works, done.stdout + done.stderr
    assert "members" in done.stdout
