"""`kingslayer try`: it finds the mistakes that users make, and none in correct clients."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import json
import math
import os
import secrets
import socket
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, Definite, Indefinite
from kingslayer.api.facets import Claim, Grant, Leadership, Task, TaskStatus
from kingslayer.api.features import Features
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.cluster.clients.checked_facets import methods
from kingslayer.harness.cluster.trial import facets
from kingslayer.harness.cluster.trial.calls import TrialCalls, closing
from kingslayer.harness.cluster.trial.facet_changes import prove
from kingslayer.harness.cluster.trial.node_relays import Proxies
from kingslayer.harness.cluster.trial.run import try_system
from kingslayer.harness.run.signals.interrupt import stopped_by_signals
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.history.lines import without_collections
from kingslayer.options.config import RunConfig
from kingslayer.primitives.catalog import BUILT_IN
from tests.harness.silent import Silent
from tests.wording import gives

PORT = 18080


class Server:
    """A node with a key-value server.

    A request is [key], [key, value] or [key, old, new], and the reply is [ok, value]. A change can also be sent in two
    requests: ["begin", key, …] and ["commit"].
    """

    ip = f"127.99.{os.getpid() // 250 % 250}.{1 + os.getpid() % 250}"

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        begun: list[Any] = []
        with suppress(ConnectionError), contextlib.closing(writer):
            while line := await reader.readline():
                key, *values = json.loads(line)
                if key == "begin":
                    begun, values = values, []
                elif key == "commit":
                    key, *values = begun
                kept = len(values) < 2 or self.values.get(key) == values[0]
                if values and kept:
                    self.values[key] = values[-1]
                writer.write(json.dumps([kept, self.values.get(key)]).encode() + b"\n")


class Correct:
    """A client that sends each request once, and connects once."""

    def __init__(self, ip: str) -> None:
        self.ip = ip
        self.writer: Any = None

    async def open(self) -> None:
        self.reader, self.writer = await asyncio.open_connection(self.ip, PORT)

    async def close(self) -> None:
        if self.writer is not None:
            self.writer.close()

    async def get(self, key: str) -> Any:
        return (await self.ask(key))[1]

    async def set(self, key: str, *values: Any) -> None:
        kept, value = await self.ask(key, *values)
        if not kept:
            raise Definite("the value differs", observed=value)

    async def ask(self, *request: Any) -> Any:
        self.writer.write(json.dumps(request).encode() + b"\n")
        reply = await self.reader.readline()
        if not reply:
            raise Indefinite("the server closed the connection")
        return json.loads(reply)


class Resends(Correct):
    """It sends a request again when the connection is lost, as many client libraries do."""

    async def ask(self, *request: Any) -> Any:
        for _ in range(3):
            try:
                return await super().ask(*request)
            except (OSError, Indefinite):
                await self.close()
                await asyncio.sleep(0.02)
                await self.open()
        raise Indefinite("three tries failed")


class IsImpatient(Correct):
    """It sends a request again after a timeout, on the same connection."""

    async def ask(self, *request: Any) -> Any:
        for _ in range(3):
            with suppress(TimeoutError):
                async with asyncio.timeout(0.2):
                    return await super().ask(*request)
        raise Indefinite("three tries failed")


class Certain(Correct):
    """It takes a lost connection for a proof that nothing happened."""

    async def ask(self, *request: Any) -> Any:
        try:
            return await super().ask(*request)
        except (OSError, Indefinite):
            raise Definite("not connected") from None


class Careless(Correct):
    """It does not wait for the reply to a change."""

    async def set(self, key: str, *values: Any) -> None:
        self.writer.write(json.dumps([key, *values]).encode() + b"\n")


class Blocks(Correct):
    """It uses a socket that blocks."""

    async def open(self) -> None:
        self.writer = socket.create_connection((self.ip, PORT))

    async def ask(self, *request: Any) -> Any:
        self.writer.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(self.writer.recv(1000))


class ReadsFirst(Correct):
    """It reads before each change, and repeats only the read."""

    async def set(self, key: str, *values: Any) -> None:
        await self.repeat(f"{key} {values[-1]}")
        await super().set(key, *values)

    async def repeat(self, *request: Any) -> None:
        while True:
            try:
                async with asyncio.timeout(0.1):
                    await self.ask(*request)
                return
            except (OSError, Indefinite):
                await self.close()
                await self.open()


class Commits(ReadsFirst):
    """It repeats the first part of a transaction, and sends the commit once."""

    async def set(self, key: str, *values: Any) -> None:
        await self.repeat("begin", key, *values)
        await super(ReadsFirst, self).set("commit")


class LooksUp(Correct):
    """It looks up what became of a change whose reply is lost."""

    async def set(self, key: str, *values: Any) -> None:
        try:
            await super().set(key, *values)
        except (OSError, Indefinite):
            await self.close()
            await self.open()
            if await self.get(key) != values[-1]:
                raise


class StartsAnew(Correct):
    """After a timeout, it waits until the server has undone the change, and only then sends it again."""

    async def set(self, key: str, *values: Any) -> None:
        try:
            async with asyncio.timeout(0.15):
                await super().set(key, *values)
        except TimeoutError:
            await self.ask(key, values[-1], None)
            await super().set(key, *values)


class OfClient:
    """A facet that uses a client."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.open, self.close = client.open, client.close


class Register(OfClient):
    async def read(self, key: str) -> Any:
        return await self.client.get(key)

    async def write(self, key: str, value: Any) -> None:
        await self.client.set(key, value)

    async def cas(self, key: str, old: Any, new: Any) -> None:
        await self.client.set(key, old, new)


class Lock(OfClient):
    async def acquire(self, key: str, ttl_s: float) -> Grant:
        number = secrets.token_hex(4)
        await self.client.set(key, None, number)
        return Grant(key, number)

    try_acquire = acquire

    async def release(self, grant: Grant) -> bool:
        await self.client.set(grant.key, grant.id, None)
        return True


class Election(OfClient):
    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        await self.client.set(election, None, candidate)
        return Leadership(candidate, 1)

    async def leader(self, election: str) -> Leadership | None:
        candidate = await self.client.get(election)
        return None if candidate is None else Leadership(candidate, 1)


class Tasks(OfClient):
    async def submit(self, task: Task) -> None:
        await self.client.set(task.id, None, ["", task.payload])

    async def claim(self, worker: str, capabilities: Sequence[str], task: str) -> Claim:
        await self.client.set(task, ["", None], [worker, None])
        return Claim(task, worker, 1)

    async def status(self, task: str) -> TaskStatus | None:
        found = await self.client.get(task)
        return None if found is None else TaskStatus("claimed" if found[0] else "submitted", worker=found[0])


FACETS = {"register": Register, "lock": Lock, "election": Election, "tasks": Tasks}
CHANGES = {
    "register": ("write", "cas"),
    "lock": ("acquire", "try_acquire"),
    "election": ("campaign",),
    "tasks": ("submit", "claim"),
}


def proved(client: type[Correct], *names: str, block_s: float = math.inf) -> dict[str, TrialCalls]:
    """Hold the facets of a client to the proof. It may block the event loop for `block_s`."""

    async def whole() -> dict[str, TrialCalls]:
        node = Server()
        proxies = Proxies(node, [PORT], at_once=64)  # type: ignore[arg-type]

        async def prove_facet(calls: TrialCalls) -> None:
            async with closing(lambda ip: FACETS[calls.kind](client(ip))) as connect:
                await prove(calls, proxies, connect, hang_s=0.4, settle_s=0.2)

        found = {name: TrialCalls(name) for name in names}
        with stopped_by_signals(Stop(), print, math.inf) as watchdog:
            watchdog.only_interrupt(block_s)
            async with await asyncio.start_server(node.serve, node.ip, PORT):
                await asyncio.gather(*map(prove_facet, found.values()))
        return found

    with without_collections():  # a walk through all of pytest's objects would block the loop, too
        return asyncio.run(whole())


def test_a_correct_client_passes_the_proof() -> None:
    """A client that connects only once is correct: a run opens a new one after an unknown outcome."""
    for name, calls in proved(Correct, *FACETS).items():
        assert not any(calls.mistakes.values())
        assert not calls.skipped
        assert sorted(text.partition(" ")[0] for text in calls.proved) == sorted(CHANGES[name])


def test_a_queue_without_status_learns_what_the_proof_needs() -> None:
    """No request is sent, since none could show whether a task arrived twice."""
    calls = TrialCalls("tasks", info=SystemInfo(features={"tasks": Features(has=())}))
    asyncio.run(prove(calls, None, None))
    assert [gives(each, "`status`") for each in calls.skipped] == [True]
    assert not calls.proved


@pytest.mark.parametrize("client", [ReadsFirst, Commits, LooksUp, StartsAnew])
def test_a_careful_client_is_not_accused(client: type[Correct]) -> None:
    """A client may send many requests, as long as it does not repeat one that may have had an effect."""
    for calls in proved(client, "register").values():
        assert not any(calls.mistakes.values()), calls.mistakes


@pytest.mark.parametrize(
    ("client", "names", "facts"),
    [
        (Resends, FACETS, ["again", "retries"]),
        (Certain, FACETS, ["Definite('not connected')"]),
        (Careless, ["register", "election", "tasks"], ["no reply"]),
    ],
)
def test_a_wrong_client_fails_the_proof(client: type[Correct], names: Iterable[str], facts) -> None:
    """The mistake is told with each method that makes it."""
    for name, calls in proved(client, *names).items():
        for method in CHANGES[name]:
            assert any(gives(each.text, *facts) for each in calls.mistakes[method]), (calls.mistakes, calls.skipped)


def test_a_client_that_resends_after_a_timeout_is_told() -> None:
    """The connection is never lost."""
    mistakes = proved(IsImpatient, "register")["register"].mistakes["write"]
    (mistake,) = mistakes
    assert gives(mistake.text, "again", "lost")


def test_a_client_that_blocks_is_told_with_its_line() -> None:
    """The event loop goes on."""
    calls = proved(Blocks, "register", block_s=0.3)["register"]
    assert gives(calls.mistakes["read"][0].text, "event loop", "test_trial.py")


def test_a_slow_import_is_no_mistake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An import may block the event loop once. Its time is not charged to the next line."""
    (tmp_path / "slow_library.py").write_text("import time\ntime.sleep(1.5)\n")
    monkeypatch.syspath_prepend(tmp_path)

    class Imports(Correct):
        async def open(self) -> None:
            if "slow_library" not in sys.modules:
                importlib.import_module("slow_library").time.sleep(0.25)
            await super().open()

    assert not any(proved(Imports, "register", block_s=1)["register"].mistakes.values())


def tried(system: str, nodes: int = 1, **options: str) -> dict[str, TrialCalls]:
    """Try a system; return what was found about each facet."""
    return {calls.name: calls for calls in try_system(RunConfig(system=system, nodes=nodes, options=options), Silent())}


def test_followers_that_do_not_say_why_they_refuse_get_advice(monkeypatch):
    """An unexplained refusal is no mistake, and the node that serves is tried."""
    monkeypatch.setattr("kingslayer.clusters.systems.memory.facet.NotLeader", lambda leader: Definite("no"))
    calls = tried("memory", 3, followers="refuse")["register"]
    assert not any(calls.mistakes.values())
    assert "raise kingslayer.NotLeader" in calls.skipped[0]
    assert "not_leader" in calls.skipped[0]


class OneNodeOnly(Memory):
    async def boot(self, nodes):
        if len(nodes) > 1:
            raise ClusterError("it has one node")
        await super().boot(nodes)


def test_a_system_that_refuses_three_nodes_gets_one():
    """A single server can be tried without an option."""
    assert tried(f"{__name__}:OneNodeOnly", 3)["register"].nodes == ["n1"]


@pytest.mark.parametrize(("followers", "told"), [("forward", "every node"), ("refuse", "only the leader")])
def test_every_method_of_every_facet_is_called(followers, told) -> None:
    """The system memory makes no mistake, whichever nodes serve."""
    found = tried("memory", 3, followers=followers)
    whole = found.pop("cluster").mistakes
    assert whole.keys() >= {"status", "restart"}
    assert not any(whole.values())
    assert all(gives(calls.proved[0].partition(":")[0], told) for calls in found.values())
    assert found.keys() == BUILT_IN.keys() - {"queue", "log"}
    for name, calls in found.items():
        assert calls.mistakes.keys() == {"open", *methods(name), "close"}
        assert not any(calls.mistakes.values())


@pytest.mark.parametrize(
    ("system", "facet", "method", "facts"),
    [
        ("WrongWrites", "register", "write", ["TypeError: can only concatenate"]),
        ("ValuesAsText", "register", "read", ["'71'", " 71 "]),
        ("ZeroForNothing", "register", "read", [0, "None"]),
        ("ExtendWithoutReturn", "lock", "extend", ["SilentLock.extend", "None"]),
        ("ReentrantByNode", "lock", "try_acquire", ["Definite", "another client"]),
        ("LeaderByAddress", "election", "leader", ["Leadership(id='192.0.2.1'"]),
        ("VersionsAsRevisions", "watch", "put", ["revision 1 after 1"]),
        ("OneLeaseForEachClient", "leases", "grant", ["same id"]),
    ],
)
def test_a_facet_that_breaks_a_rule_is_told(system: str, facet: str, method: str, facts) -> None:
    """One call is enough to find what a run would need thousands for."""
    calls = tried(f"tests.harness.wrong_systems:{system}")[facet]
    assert any(gives(mistake.text, *facts) for mistake in calls.mistakes[method]), calls.mistakes


def test_try_makes_the_first_calls_of_a_boot(monkeypatch):
    """A client that passes `try` does not fail the boot of a run with a call that `try` never made."""
    asked, call = set(), facets._CheckingCaller.__call__

    def recorded(self, method, *arguments, **more):
        asked.add(self._calls.kind)
        return call(self, method, *arguments, **more)

    monkeypatch.setattr(facets._CheckingCaller, "__call__", recorded)
    kinds = {calls.kind for calls in tried("memory", 1).values()}
    assert asked == kinds & set(BUILT_IN)
