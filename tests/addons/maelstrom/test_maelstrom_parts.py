"""Options, services, network and clients of Maelstrom tests, and short runs of real programs."""

from __future__ import annotations

import asyncio
import io
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest

from kingslayer import workloads
from kingslayer.addons.histories.check import check
from kingslayer.addons.maelstrom import run
from kingslayer.addons.maelstrom.client import Complaints, MaelstromConnection
from kingslayer.addons.maelstrom.fixture import Maelstrom
from kingslayer.addons.maelstrom.network import Body, MaelstromNetwork, Packet
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.services import services
from kingslayer.addons.maelstrom.topology import topology
from kingslayer.addons.maelstrom.workloads import Broadcast, MaelstromWorkload, TxnRwRegister, checkers_for
from kingslayer.api.errors import AnomalyFound, ContractError, Inconclusive, OpError, UsageError
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects import kind_of
from kingslayer.history.op import Call
from tests.checkers.histories import Did, history
from tests.source import ROOT
from tests.wording import gives

NODE = (sys.executable, "-S", str(ROOT / "examples/maelstrom_node.py"))


def test_the_command_repeats_the_options() -> None:
    """Flags are read as Maelstrom reads them, and the command line has all that differ from the defaults."""
    given = {"bin": "a b", "node_count": "3", "concurrency": "2n", "availability": "total", "seed": 4, "args": ["-v"]}
    options = Options.parse(given)
    assert (options.names, options.clients) == (["n0", "n1", "n2"], 6)
    assert options.command().endswith("--bin 'a b' --node-count 3 --concurrency 2n --availability 1 --seed 4 -- -v")


@pytest.mark.parametrize(
    "pair", ["workload=raft", "rate=nan", "concurrency=0n", "nemesis=clock", "availability=2", "nodes=../x", "speed=1"]
)
def test_a_wrong_option_is_named(pair: str) -> None:
    """The error says which option is wrong."""
    name, value = pair.split("=")
    with pytest.raises(UsageError, match=name):
        kind_of(config := Options.parse({"bin": "/bin/sh", name: value}).config()).check(config)


def test_topologies() -> None:
    """Each shape gives five nodes the neighbours that its name says."""
    shapes = {"grid": "db eca b ae bd", "line": "b ac bd ce d", "tree": "bc ade a b b", "tree3": "bcd ae a a b"}
    assert {shape: " ".join(map("".join, topology(shape, "abcde").values())) for shape in shapes} == shapes


@pytest.mark.parametrize(("name", "is_fresh", "is_monotonic"), [("lin-kv", 1, 1), ("seq-kv", 0, 1), ("lww-kv", 0, 0)])
def test_stores_are_as_weak_as_their_names(name: str, is_fresh: int, is_monotonic: int) -> None:
    """Only lin-kv has no old reads, only lww-kv goes back, and all of them converge."""
    store, read, seen = services(Random(1))[name], {"type": "read", "key": [1]}, []
    for value in range(100):
        store.answer("n1", {"type": "write", "key": [1], "value": value})
        seen.append(store.answer("n2", read).get("value", -1))
    assert (seen == [*range(100)], seen == sorted(seen)) == (is_fresh, is_monotonic)
    assert [store.answer("n3", read).get("value") for _ in range(60)][50:] == [99] * 10


def test_compare_and_set() -> None:
    """A compare-and-set creates a key only on request, and tells true from 1."""
    store, cas = services(Random(1))["seq-kv"], {"type": "cas", "key": "k", "from": True, "to": 1}
    requests = [cas, cas | {"create_if_not_exists": True}, cas, cas | {"from": 1}]
    assert [store.answer("n1", each).get("code") for each in requests] == [20, None, 22, None]


def test_faults_hit_only_messages_between_nodes() -> None:
    """A partition drops a message that is on its way, and clients are not delayed."""

    async def senders() -> list[str]:
        network = MaelstromNetwork(Options(bin="", seed=1, latency=1), int, io.BytesIO(), print, Stop())
        arrived: asyncio.Queue[Packet] = asyncio.Queue()
        network.receivers["n1"] = arrived.put_nowait
        for src in ("n2", "n3", network.add_client(print)):
            network.send(src, "n1", {})
        network.cut = {"n1": frozenset({"n2"})}
        return [(await arrived.get()).sender for _ in range(2)]

    assert asyncio.run(senders()) == ["c0", "n3"]


@pytest.mark.parametrize(
    ("reply", "facts"),
    [
        ({"type": "read_ok", "messages": None, "more": 1}, ["[]"]),
        ({"type": "error", "code": 11}, ["Refused", 11]),
        ({"type": "error", "code": 13}, ["Indefinite", 13]),
        ({"type": "error"}, ["Indefinite"]),
        ({"type": "read_ok", "messages": 3}, ["Indefinite", "n1", "line 7", "messages"]),
        ({"type": "read"}, ["Indefinite", "n1", "line 7", "read_ok"]),
    ],
)
def test_outcomes_of_replies(reply: Body, facts, wording) -> None:
    """Only a definite error is a failure, and a malformed reply is explained."""
    wording(outcome_of(Broadcast, Call("read"), reply), *facts)


@pytest.mark.parametrize(
    ("parts", "outcome"),
    [
        ([["r", 1, 5]], "('r', 1, 5)"),
        ([["r", 1, 0]], "('r', 1, None)"),
        ([], "Indefinite"),
        ([["r", 2, 5]], "Indefinite"),
    ],
)
def test_a_transaction_must_answer_its_reads(parts: list[Any], outcome: str) -> None:
    """Otherwise a node that reads nothing would keep every level."""
    assert outcome in outcome_of(TxnRwRegister, Call("txn", None, [["r", 1, None]]), {"type": "txn_ok", "txn": parts})


def outcome_of(workload: type[MaelstromWorkload], call: Call, reply: Body) -> str:
    """Return the value or the error of an operation that gets this reply."""

    async def perform() -> Any:
        network = MaelstromNetwork(options := Options(bin="", seed=1), int, io.BytesIO(), print, Stop())
        network.receivers["n1"] = lambda _: network.send("n1", "c0", reply | {"in_reply_to": 1}, line=7)
        try:
            return await workload(options).perform(MaelstromConnection(network, "n1", Complaints(print)), call)
        except OpError as error:
            return f"{type(error).__name__}: {error}"

    return str(asyncio.run(perform()))


@pytest.mark.parametrize(
    ("script", "facts"),
    [
        ("echo; echo hello; sleep 99", ["n0", "line 2", "JSON", "hello"]),
        (r"printf '\377\n'; sleep 99", ["JSON"]),
        ("""echo '{"src": "n0", "body": {}}'; sleep 99""", ["dest", "missing"]),
        ("""echo '{"src": "n0", "dest": "n7", "body": {}}'; sleep 99""", ["dest", "service"]),
        ("echo oops >&2; exit 3", ["n0", 3, "stderr", "oops"]),
        (r"printf 'TypeError: oops\n  at main' >&2; exit 1", ["stderr", "TypeError: oops"]),
    ],
)
def test_a_broken_program_is_explained(tmp_path: Path, script: str, facts) -> None:
    """The error names the node and what it did."""
    with pytest.raises(ContractError) as caught:
        Maelstrom(tmp_path)("sh", "-c", script, nodes=1)
    assert gives(caught.value, *facts)


def test_a_program_that_does_not_start_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """The program may be missing, not executable, without its #! line, or silent."""
    maelstrom, path = Maelstrom(tmp_path), tmp_path / "node"
    with wording.raises(UsageError, tmp_path / "node"):
        maelstrom(path)
    path.write_text("print(1)")
    with pytest.raises(UsageError, match="chmod"):
        maelstrom(path)
    path.chmod(0o700)
    with pytest.raises(UsageError) as caught:
        maelstrom(path)
    assert gives(caught.value, path.name, "Exec format error")
    monkeypatch.setattr(run, "INIT_S", 0.05)
    with pytest.raises(ContractError, match=r'n0 .*"init"'):
        maelstrom("sleep", "99", nodes=1)


def test_a_slow_node_gets_init_alone(tmp_path: Path) -> None:
    """The message of a faster node waits until the slow one has written something."""
    script = """read init
        case $init in *'"dest":"n0"'*) echo '{"src": "n0", "dest": "n1", "body": {}}'; sleep 99;; esac
        read -t 0.2 early && exit 1
        echo; read late; exit 7"""
    with pytest.raises(ContractError) as caught:
        Maelstrom(tmp_path)("bash", "-c", script, nodes=2)
    assert gives(caught.value, "n1", 7, "before")


def test_a_correct_program_passes(tmp_path: Path) -> None:
    """Its messages are counted: each id costs a request to lin-tso and the reply."""
    flags: dict[str, Any] = {"workload": "unique-ids", "nemesis": "partition", "availability": "total"}
    result = Maelstrom(tmp_path)(*NODE, "unique-ids", nodes=2, time_limit=2, rate=50, **flags)
    assert result.statistics.server_msgs_per_op == 2
    assert [fault.verified for fault in result.summary.faults] == [True, True]


def test_an_echo_must_be_answered() -> None:
    """As in Maelstrom's first chapter, this needs no --availability."""
    silence = history([Did("echo", None, "hello", "info", None, 0, 5)])
    checkers = checkers_for(Options(bin="node", workload="echo", seed=0))
    assert [each.kind for checker in checkers for each in checker.check(silence).anomalies] == ["unavailable"]


def test_runs_of_transactions_report_invented_values() -> None:
    """Their histories are complete, in Maelstrom's workloads and in ours."""
    invented = history([Did("txn", None, [["r", 1, None]], "ok", [["r", 1, 7]], 0, 1)])
    theirs = checkers_for(Options(bin="node", workload="txn-rw-register", seed=0))
    for checker in (theirs[0], workloads.find("txn-register")({}).checkers()[0]):
        assert [each.kind for each in checker.check(invented).anomalies] == ["value never written"]


def test_a_run_with_few_requests_can_pass(tmp_path: Path) -> None:
    """The tutorial has such commands. A later check gives the same verdict."""
    result = Maelstrom(tmp_path)(*NODE, "echo", workload="echo", nodes=1, time_limit=0.7, rate=4, seed=1)
    assert result.summary.ops.ok < 10
    assert check(tmp_path / "latest", "", None, print)[0].verdict == "valid"


def test_a_run_without_requests_is_unknown(tmp_path: Path) -> None:
    """Maelstrom's tutorial watches elections with --rate 0. That is neither an error nor a pass."""
    with pytest.raises(Inconclusive, match="UNKNOWN"):
        Maelstrom(tmp_path)(*NODE, "broadcast", workload="broadcast", nodes=1, time_limit=0.1, rate=0)


def test_the_witness_shows_the_lost_message(tmp_path: Path) -> None:
    """The diagram has the two operations and the gossip that was dropped, and the stored run can be checked again."""
    maelstrom = Maelstrom(tmp_path, workload="broadcast", time_limit=1, rate=50, recovery_time=0, seed=1)
    with pytest.raises(AnomalyFound, match="lost element"):
        maelstrom(*NODE, "broadcast", "wrong", nodes=2, loss=1)
    summary = RunFolder(tmp_path / "latest").summary()
    assert summary is not None
    shown = {each.text.split()[0]: (each.lost, each.wrong) for each in summary.anomalies[0].messages or ()}
    assert shown == {"broadcast": (0, 0), "broadcast_ok": (0, 0), "gossip": (1, 0), "read": (0, 0), "read_ok": (0, 1)}
    assert "lost on" in (tmp_path / "latest/report.html").read_text()
    assert check(tmp_path / "latest", "", None, print)[0].verdict == "invalid"
