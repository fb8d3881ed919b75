"""The clients of Kubernetes against a real API server, and the fixture that gives one to tests."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Change, ElectionEvent
from kingslayer.clusters.agent.processes import descendants, parents, thread_states
from kingslayer.clusters.systems.kubernetes import Kubernetes
from kingslayer.clusters.systems.kubernetes.register import KubernetesRegister
from kingslayer.harness.cluster.trial import lost_messages
from kingslayer.harness.cluster.trial.relay import proxied
from tests.support.local.local_node import LocalNode, booted, opened

pytestmark = pytest.mark.soak


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalNode]:
    """A real API server on its etcd."""
    with booted(Kubernetes(), tmp_path_factory.mktemp("kubernetes"), network=128) as local:
        yield local


async def first(changes: Any, count: int) -> list[Any]:
    """Return the first items of a watch, and end it."""
    async with aclosing(changes):
        return [await anext(changes) for _ in range(count)]


def test_of_many_updates_of_one_value_one_succeeds(node: LocalNode) -> None:
    """One update wins, whether or not the key exists yet. Keys and values are any JSON."""

    async def test() -> None:
        async with opened(Kubernetes(), node, "register", 4) as clients:
            key, old = ["Any key/", 1], None
            for new in ("first", "second"):
                assert await clients[0].read(key) == old
                tries = (client.cas(key, old, {new: at}) for at, client in enumerate(clients))
                outcomes = await asyncio.gather(*tries, return_exceptions=True)
                assert sum(isinstance(outcome, Definite) for outcome in outcomes) == 3
                old = {new: outcomes.index(None)}
            await clients[1].write(key, 7)
            with pytest.raises(Definite) as caught:
                await clients[0].cas(key, old, 8)
            assert caught.value.observed == 7

    asyncio.run(test())


@pytest.mark.parametrize("check", lost_messages.CHECKS_WITHOUT_COUNT, ids=lambda check: check.__name__)
def test_a_write_is_never_sent_again(node: LocalNode, check: lost_messages.Check) -> None:
    """Whatever is lost, the outcome is honest. Every change of every facet is sent by the same method."""

    async def test() -> None:
        async with opened(Kubernetes(), node, "register") as (direct,), proxied(node.ip, Kubernetes.port) as proxy:

            async def arrivals(key: str) -> int:
                return await direct.read(key) or 0

            subject = lost_messages.ClientUnderTest(proxy, KubernetesRegister, arrivals)
            await check(subject, lambda register, key: register.write(key, 1), check.__name__)

    asyncio.run(test())


def test_a_lease_is_taken_over_only_after_its_duration(node: LocalNode) -> None:
    """The old holder is then told that it has ended, and a watch shows both terms and the resignation."""

    async def test() -> None:
        async with opened(Kubernetes(), node, "election", 3) as (one, other, observer):
            events = observer.watch("e")
            assert await anext(events) == ElectionEvent("resigned")
            old, renewed_s = await one.campaign("e", "a", 1), time.monotonic()
            assert await one.renew("e", old)
            new = await other.campaign("e", "b", 1)
            assert time.monotonic() - renewed_s >= 1
            assert (new.term, await one.leader("e")) == (old.term + 1, new)
            assert (await one.renew("e", old), await one.resign("e", old)) == (False, False)
            assert await other.resign("e", new)
            assert await one.leader("e") is None
            expected = [ElectionEvent("elected", old), ElectionEvent("changed", new), ElectionEvent("resigned")]
            assert await first(events, 3) == expected

    asyncio.run(test())


def test_a_watch_delivers_the_changes_of_its_prefix_at_their_revisions(node: LocalNode) -> None:
    """Writing the same value is a change, too, and a deletion has a revision of its own."""

    async def test() -> None:
        async with opened(Kubernetes(), node, "watch") as (client,):
            made = [Change(key, await client.put(key, 5), 5) for key in ("a/1", "b/1", "a/1", "a/22")]
            made.append(Change("a/1", await client.delete("a/1")))
            assert await client.delete("a/1") is None
            assert await client.revision() >= made[-1].revision
            for prefix in ("a/", "a/2", "b", ""):
                expected = [change for change in made if change.key.startswith(prefix)]
                assert await first(client.watch(prefix, made[0].revision), len(expected)) == expected
            assert await first(client.watch("a/", made[0].revision + 1), 1) == [made[2]]

    asyncio.run(test())


def test_after_a_restart_a_watch_of_old_changes_is_told_where_it_can_start(tmp_path: Path) -> None:
    """The cache of the new process lacks them. Before that, the end of etcd ends the API server."""
    system = Kubernetes()

    async def test(node: Any) -> None:
        async with opened(system, node, "watch") as (client,):
            old = await client.put("a/1", 1)
        table = parents()
        (etcd,) = (pid for pid in descendants(node.process.pid, table) if pid not in table.values())
        os.kill(etcd, signal.SIGKILL)
        await asyncio.to_thread(node.process.wait)
        await system.start(node)
        await system.wait([node], system._ready_soon, "become ready", 120)
        async with opened(system, node, "watch") as (client,):
            with pytest.raises(Definite, match="410") as caught:
                await first(client.watch("a/", old), 1)
            new = await client.put("a/1", 2)
            observed: Any = caught.value.observed
            assert await first(client.watch("a/", observed["from"]), 1) == [Change("a/1", new, 2)]

    with booted(system, tmp_path) as local:
        asyncio.run(test(local))


USES_THE_FIXTURE = """
import json, os, pickle, ssl, sys, http.client

def test_it(kube_apiserver):
    server = pickle.loads(pickle.dumps(kube_apiserver))
    assert json.loads(server.kubeconfig.read_text()) == server.config()
    client = http.client.HTTPSConnection(server.address, context=ssl.create_default_context(cafile=server.certificate))
    statuses = []
    for token in (server.token, "another"):
        client.request("GET", "/apis/coordination.k8s.io/v1/leases", headers={"Authorization": f"Bearer {token}"})
        (reply := client.getresponse()).read()
        statuses.append(reply.status)
    print(json.dumps(statuses), file=sys.stderr, flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize("killed", [False, True], ids=["ends", "is killed"])
def test_the_fixture_serves_and_leaves_no_process(tmp_path: Path, killed: bool) -> None:
    """Its certificate is valid, and only its token is accepted."""
    (tmp_path / "test_user.py").write_text(USES_THE_FIXTURE)
    argv = [sys.executable, "-m", "pytest", "-qs", f"--basetemp={tmp_path / 'temporary'}"]
    with subprocess.Popen(argv, cwd=tmp_path, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as session:
        assert session.stderr is not None
        assert json.loads(next(line for line in session.stderr if not line.startswith("cluster:"))) == [200, 401]
        servers = descendants(session.pid, parents())
        assert len(servers) == 4  # etcd and the API server, each below its supervisor
        if killed:
            session.kill()
        session.communicate()
    assert session.returncode == (-signal.SIGKILL if killed else 0)
    while any(set(thread_states(pid)) - set("ZX") for pid in servers):
        time.sleep(0.05)
