"""The tables [members], [digest] and [upgrade], with commands as their steps."""

from __future__ import annotations

import asyncio
import json
import subprocess
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.errors import ClientError, ClusterError, UsageError
from kingslayer.api.nodes import assertions_file
from kingslayer.api.protocols import (
    CanBeDamaged,
    HasAdministration,
    HasDigest,
    HasMembership,
    HasUpgrades,
    NodeDigest,
    NodeStatus,
)
from kingslayer.clusters.systems.described import members
from kingslayer.clusters.systems.described.status import StatusFetcher
from kingslayer.harness.cluster.registry import make_system
from kingslayer.nemesis import family
from tests.clusters.systems.described.described import NODES, described
from tests.support.real.stand_in import ADMIN, CLIENT, NO_CAS
from tests.wording import gives

SERVER = f"""{CLIENT}{NO_CAS}
[server]
first = "sleep found"
start = "sleep {{version}} {{first}} {{others:words}}"
peer = "--peer {{ip}}"
ready = "true"
"""
MEMBERS = f"""{SERVER}
[members]
list = "cat {{name}}.list"
remove = ["sh", "-c", "echo remove {{member.name}} >> done; sed -i /{{member.name}}/d *.list"]
announce = ["sh", "-c", "echo announce {{member.ip}} >> done"]
add = [{{ command = ["sh", "-c", "echo add >> done; echo {{member.name}} | tee -a *.list"] }}]
"""


class Node:
    """The first node. It notes what is done to it where the steps do."""

    name, ip, folder = NODES[0].name, NODES[0].ip, NODES[0].folder

    def __init__(self, folder):
        self.done, self._state = folder / "done", "dead"
        for node in NODES:
            (folder / f"{node.name}.list").write_text("n1\nn2\nn3\n")

    def _note(self, text):
        with self.done.open("a") as file:
            print(text, file=file)

    async def state(self):
        return self._state

    async def run(self, argv):
        self._note("erase")
        return 0, ""

    async def start(self, argv, **_):
        self._note(" ".join(argv))
        self._state = "running"


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(members, "POLL_S", 0)


def test_files_and_members_let_a_server_be_damaged(tmp_path):
    """Only the server's own files may be damaged."""
    files = '[files]\nlog = ["wal/*"]\n'
    system = described(tmp_path, f"detects_damage = true\n{MEMBERS}{files}")
    assert isinstance(system, CanBeDamaged)
    assert (system.files, system.info.detects_damage) == ({"log": ["wal/*"]}, True)
    assert gives(family("damage").why_impossible(SimpleNamespace(lacks={}), described(tmp_path, SERVER)), "[files]")
    assert not any(isinstance(described(tmp_path, each), CanBeDamaged) for each in (MEMBERS, SERVER + files))
    for wrong in ("../*", "/var/*", "{folder}/wal/*"):
        with pytest.raises(UsageError) as refused:
            described(tmp_path, MEMBERS + files.replace("wal/*", wrong))
        assert gives(refused.value.message, wrong)


def test_a_description_has_only_the_capabilities_of_its_tables(tmp_path):
    """Faults that need a missing table are left out."""
    kinds = (HasMembership, HasDigest, HasAdministration, HasUpgrades)
    digest = "[digest]\ncommand = 'true'\nat = '/a'\ndigest = '/d'\n"
    assert [isinstance(described(tmp_path, SERVER), kind) for kind in kinds] == [False] * 4
    assert [isinstance(described(tmp_path, MEMBERS + digest + ADMIN), kind) for kind in kinds] == [True] * 4


def test_the_first_node_joins_like_any_other(tmp_path, monkeypatch):
    """The first node is erased after its removal, does not found a second cluster, and is not added twice."""
    monkeypatch.setattr(type(NODES[1]), "state", AsyncMock(return_value="running"), raising=False)
    system, node = described(tmp_path, MEMBERS), Node(tmp_path)
    for _ in "12":
        asyncio.run(system.add(node))
    start = "sleep dev 127.0.0.2 --peer 127.0.0.2 --peer 127.0.0.3"
    assert node.done.read_text().splitlines() == ["remove n1", "erase", "announce 127.0.0.1", start, "add"]


@pytest.mark.parametrize("leader", ["n2", "n3"])
def test_the_leader_is_the_first_to_be_asked_for_a_removal(leader, tmp_path, monkeypatch):
    """Otherwise a scenario that isolates the leader might never send it the request."""

    async def ask(_, node):
        return NodeStatus("leader" if node.name == leader else "follower", 1, leader, None)

    monkeypatch.setattr(StatusFetcher, "ask", ask)
    system, node = described(tmp_path, MEMBERS.replace("remove {member.name}", "{name}") + ADMIN), Node(tmp_path)
    asyncio.run(system.remove(node))
    assert node.done.read_text().split() == [leader, "erase"]


@pytest.mark.parametrize("said", ["n1\nn2\nn3", "Error: n3 is closing", "[]"])
def test_no_data_are_deleted_on_the_word_of_a_minority(said, tmp_path, monkeypatch):
    """One of three nodes lists the member as gone. The other still lists it, or gives an answer that is no list."""
    monkeypatch.setattr(members, "CHANGE_TIMEOUT_S", 0.15)
    system, node = described(tmp_path, MEMBERS.replace("sed -i", "true")), Node(tmp_path)
    (tmp_path / "n2.list").write_text("n2\nn3")
    (tmp_path / "n3.list").write_text(said)
    node.done.touch()
    with pytest.raises(ClusterError):
        asyncio.run(system.remove(node))
    assert "erase" not in node.done.read_text()


@pytest.mark.parametrize(
    ("places", "said"),
    [
        ("", "ID|ADDRESS\n7|127.0.0.2:9000\n8|127.0.0.3:9000\n9|127.0.0.10:9000"),
        ("", json.dumps([2, 3])),
        ("", json.dumps({"n2": "voter", "n3": "voter"})),
        (", result = '/all'", json.dumps({"all": [{"urls": [f"http://127.0.0.{each}:1"]} for each in (2, 3)]})),
        (", node = '/me'", json.dumps([{"me": each, "leader": "n1"} for each in ("n2", "n3")])),
    ],
)
def test_members_are_known_by_address_name_or_number(places, said, tmp_path):
    """Lines, arrays and objects are lists."""
    (tmp_path / "said").write_text(said)
    system = described(tmp_path, MEMBERS.replace('"cat {name}.list"', f"{{ command = 'cat said'{places} }}"))
    assert asyncio.run(system.members(NODES[1])) == {"n2", "n3"}


def test_a_digest_goes_back_to_the_state_of_another_node(tmp_path):
    """An answer without a digest is no digest that could equal another."""
    text = f"{SERVER}[digest]\ncommand = 'cat 9'\nearlier = 'cat {{at}}'\nat = '/at'\ndigest = '/sum'"
    for at, digest in ((7, None), (8, "a"), (9, "b")):
        (tmp_path / str(at)).write_text(json.dumps({"at": at, "sum": digest}))
    ask = described(tmp_path, text).digest
    assert [asyncio.run(ask(NODES[0], at)) for at in (None, 8)] == [NodeDigest(9, "b"), NodeDigest(8, "a")]
    with pytest.raises(ClientError):
        asyncio.run(ask(NODES[0], 7))


@pytest.mark.parametrize(("said", "version"), [("db v1.10 (linux)", "1.10"), ("1.1", "1.1"), ("11.10", "11.10")])
def test_an_upgraded_node_starts_the_next_version(said, version, tmp_path):
    """`--upgrade-to` names it, and the server's own words tell which one runs."""
    described(tmp_path, SERVER.replace('first = "sleep found"', "") + f"[upgrade]\nto = '3'\nversion = 'echo {said}'")
    system, node = make_system(str(tmp_path / "kingslayer.toml"), "1.1", {"upgrade_to": "1.10"}), Node(tmp_path)
    system.nodes = NODES
    asyncio.run(system.start(node))
    system.upgraded.add(node.name)
    asyncio.run(system.start(node))
    assert [line.split()[1] for line in node.done.read_text().splitlines()] == ["1.1", "1.10"]
    assert asyncio.run(system.running_version(node)) == version


def test_a_removed_member_keeps_its_log_and_its_assertions(tmp_path):
    """An assertion that failed before the removal must still make the run invalid."""

    class OnDisk(Node):
        async def run(self, argv):
            return subprocess.run(argv, check=False).returncode, ""

    system, node, folder = described(tmp_path, MEMBERS), OnDisk(tmp_path), tmp_path / "node"
    node.folder, evidence = str(folder), {members.LOG, assertions_file(1), assertions_file(12)}
    folder.mkdir()
    for name in (*evidence, "data.jsonl"):
        (folder / name).touch()
    asyncio.run(system.remove(node))
    assert {path.name for path in folder.iterdir()} == evidence


def test_a_single_node_cannot_transfer_its_leadership(tmp_path):
    """The action fails with a reason, like any other that the cluster cannot do."""
    system = described(tmp_path, SERVER + ADMIN)
    system.nodes = NODES[:1]
    with pytest.raises(OSError, match="no other node"):
        asyncio.run(system.actions["move-leader"](system, NODES[0]))
