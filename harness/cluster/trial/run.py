"""Tries a system: boots a cluster, calls each method of each facet, and proves that requests are sent once.

It also finds methods that raise `Definite` although the server did what it was asked, that return before the reply
came, that block the event loop, or that break a rule of their facet. At the end, it asks each node for its status,
checks that two nodes share their state, performs each action, and restarts a server.
"""

from __future__ import annotations

import asyncio
import copy
import logging
import shutil
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, cast

from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Node
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.relay.addresses import ports_of
from kingslayer.clusters.systems.described.symptoms import UnknownTask
from kingslayer.harness.cluster.clients.checked_facets import methods, rule
from kingslayer.harness.cluster.clients.processes.child import NodeAddress
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.logs import fetch_logs
from kingslayer.harness.cluster.judging.promised import promises_of
from kingslayer.harness.cluster.planning.workload_choice import check_options, fitting_workloads
from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.cluster.trial.calls import AnswerMissing, Trial, TrialCalls, closing
from kingslayer.harness.cluster.trial.facet_changes import prove
from kingslayer.harness.cluster.trial.following import Following
from kingslayer.harness.cluster.trial.node_relays import Proxies
from kingslayer.harness.cluster.trial.origins import Origin, origins
from kingslayer.harness.cluster.trial.own import OwnTrial
from kingslayer.harness.cluster.trial.own_workloads import try_workloads
from kingslayer.harness.cluster.trial.serving import Answers, ask_all, note
from kingslayer.harness.cluster.trial.whole_cluster import try_cluster
from kingslayer.harness.run.observer import Observer
from kingslayer.harness.run.signals.interrupt import may_block_s, stopped_by_signals, unless
from kingslayer.harness.run.signals.interrupt import run as run_loop
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.signals.watchdog import Watchdog
from kingslayer.harness.run.store import NODES as NODES_FOLDER
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.config import RunConfig
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.registry import OWN
from kingslayer.reports.words import amount
from kingslayer.workloads import ON_REQUEST
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

LIMIT_S: Final = 180.0
"""The limit for each phase. A description has its own limits for its boot, its restarts and its takeovers."""
LOGS_S: Final = 20.0
"""The limit for fetching all logs."""
BLOCK_S: Final = 1.0
"""How long the clients' code may block the event loop."""

NODES: Final = 3
"""The smallest cluster that has followers and a majority."""

AT_ONCE: Final = 16
"""How many clients are held to the proof at the same time."""

Make = Callable[..., Facet]
"""Makes a client, not opened yet, of the node or of what takes its place at an address."""


def try_system(config: RunConfig, observer: Observer, folder: Path | None = None) -> Sequence[TrialCalls]:
    """Boot a cluster, try every facet, and remove the cluster. A system that refuses its size gets one node.

    Args:
        config: its system, version, nodes, backend and options are used.
        observer: receives the progress.
        folder: gets the servers' logs in place of earlier ones, also after an error.

    Returns:
        For each facet, the cluster, and each whole workload of the user's: what was called, and the mistakes.

    Raises:
        HarnessError: the configuration is wrong, or a phase does not end within LIMIT_S.
    """
    logging.getLogger("asyncio").setLevel(logging.ERROR)  # it warns of writes to connections that the proxy has cut
    check_options(config)
    testbed = Testbed.open(config, observer, needs_client=True)
    parts = testbed.usual_parts(testbed.possible(config))  # as in the suite, so that what works here works there

    async def try_each_size() -> Sequence[TrialCalls]:
        stop = Stop()
        with stopped_by_signals(stop, observer.warn, may_block_s(testbed.system)) as watchdog:
            for node_count in dict.fromkeys((config.nodes, 1)):
                async with testbed.cluster(replace(config, nodes=node_count), stop, parts) as cluster:
                    try:
                        tried = await unless(stop, _try(cluster, config, observer, watchdog))
                    finally:
                        if folder and not stop.is_set():
                            await _keep_logs(cluster, folder, observer)
                    if tried is not None:
                        return tried
            raise AssertionError("the attempt with a single node must either boot or raise an error")

    tried = run_loop(try_each_size())
    if any(mistakes for calls in tried for mistakes in calls.mistakes.values()):
        return tried  # a workload would only repeat the mistakes of its facets
    return [*tried, *try_workloads(testbed, replace(config, nodes=len(tried[0].nodes)), observer)]


def promised(config: RunConfig) -> dict[Origin, str]:
    """Return the promises that concern a system, each with what the user must change to make it testable."""
    system = system_of(config)
    names = [*fitting_workloads(system), *(name for name in ON_REQUEST if name in system.facets)]
    changes = promises_of(system, config, names, {})
    return {origin: changes.get(origin.promise.name, "") for origin in origins(system, changes)}


async def _try(
    cluster: Cluster, config: RunConfig, observer: Observer, watchdog: Watchdog
) -> Sequence[TrialCalls] | None:
    """Boot the cluster, and return the trials of its facets and of itself; None if it may support only one node."""
    servers_limit_s = None if cluster.info.is_described else LIMIT_S
    async with _within(servers_limit_s, "booting", "check what the system's `boot` method is waiting for"):
        if not await _boot(cluster, observer):
            return None
    watchdog.only_interrupt(BLOCK_S)

    hint = "check what the client is waiting for"
    async with _within(LIMIT_S, "asking each node", hint):
        node, answers = await _serving_node(cluster, config)
    clients = {name: partial(_client, name, cluster, config, node) for name in _facets_to_try(cluster)}
    tried = {name: TrialCalls(name, cluster.names, cluster.info) for name in clients}
    order = [node, *(other for other in cluster.names if other != node)]
    for name, calls in tried.items():
        make = partial(_client, name, cluster, config)
        async with _within(LIMIT_S, f"trying {name}", hint):
            await try_facet(calls, partial(Following, make, order, calls.followed), observer)
    for name, answered in answers.items():
        note(tried[name], answered)

    observer.phase("losing requests and replies")
    async with _within(LIMIT_S, "losing requests and replies", hint):
        await _prove([(calls, clients[name]) for name, calls in tried.items()], cluster, cluster.nodes[node])
    observer.phase("trying the cluster")
    async with _within(servers_limit_s, "trying the cluster", "check what a restart or a status is waiting for"):
        return [*tried.values(), await try_cluster(cluster, config.options, node)]


async def _keep_logs(cluster: Cluster, folder: Path, observer: Observer) -> None:
    """Save the logs of a cluster on which a server has started, and say where."""
    if not (cluster.system.logs and any(node.starts for node in cluster.machines.values())):
        return
    logs = folder / NODES_FOLDER
    shutil.rmtree(logs, ignore_errors=True)
    with suppress(TimeoutError):  # a node that hangs must not hide what the trial has found
        async with asyncio.timeout(LOGS_S):
            await fetch_logs(cluster, RunFolder(folder), None, observer.warn)
    if logs.is_dir():
        observer.phase(f"the servers' logs are in {logs}")


@asynccontextmanager
async def _within(limit_s: float | None, phase: str, hint: str) -> AsyncIterator[None]:
    """Raise ClusterError if a phase does not end in time."""
    try:
        async with asyncio.timeout(limit_s) as timeout:
            yield
    except TimeoutError:
        if not timeout.expired():
            raise ClusterError(f"`kingslayer try` met a timeout while {phase}", hint) from None
        raise ClusterError(f"`kingslayer try` did not finish {phase} within {limit_s:g} s", hint) from None


async def _boot(cluster: Cluster, observer: Observer) -> bool:
    """Return whether the cluster has booted. False: it has several nodes, and the system refused to start any."""
    observer.phase(f"booting {amount(len(cluster.names), 'node')}")
    try:
        await cluster.boot()
    except HarnessError as error:
        if len(cluster.names) == 1 or any(node.starts for node in cluster.nodes.values()):
            raise
        observer.warn(f"{error.message}; trying one node")
        return False
    return True


async def _serving_node(cluster: Cluster, config: RunConfig) -> tuple[str, dict[str, Answers]]:
    """Return the node that serves most facets, the leader if possible; and by facet how all nodes answered."""
    answers = {
        name: await ask_all(
            kind, partial(_client, name, cluster, config), cluster.names, cluster.info.features_of(name)
        )
        for name in _facets_to_try(cluster)
        if (kind := name.partition("=")[0]) in BUILT_IN and len(cluster.names) > 1
    }
    leader = await cluster.leader()
    # The answer None means that the node has served the request.
    best = max(
        cluster.names, key=lambda node: (sum(answer[node] is None for answer in answers.values()), node == leader)
    )
    return best, answers


def _facets_to_try(cluster: Cluster) -> list[str]:
    """Return the facets that have calls to try. If there is a variety such as `lock=native`, `lock` is left out."""
    names = cluster.system.facets
    to_try = []
    for name in names:
        only_reads_status = name == LEADERSHIP
        has_varieties = any(other.startswith(f"{name}=") for other in names)
        if not only_reads_status and not has_varieties:
            to_try.append(name)
    return to_try


def _client(name: str, cluster: Cluster, config: RunConfig, node: str, ip: str = "") -> Facet:
    """Return a client of a node. With `ip`, the client connects to that address, such as a proxy's, instead."""
    view = copy.copy(cluster)
    if ip:
        view.nodes = {**cluster.nodes, node: cast(Node, NodeAddress(node, ip, cluster.nodes[node].folder))}
    return view.facet(name, node, config.options)


async def try_facet(calls: TrialCalls, make: Callable[[], Any], observer: Observer) -> None:
    """Call each method of a facet."""
    if calls.kind in OWN and not isinstance(OWN[calls.kind], ClassPrimitive):
        observer.phase(f"trying {calls.name}")
        async with closing(make) as connect:
            with suppress(AnswerMissing):
                await OwnTrial(OWN[calls.kind], calls).run(connect)
        return

    if calls.kind not in BUILT_IN:
        calls.skipped.append(
            f"`kingslayer try` has no checks for the facet {calls.kind!r}; it has checks for {', '.join(BUILT_IN)}"
        )
        return
    observer.phase(f"trying {calls.name}")
    async with closing(make) as connect:
        try:
            with suppress(AnswerMissing):
                trial: Trial = BUILT_IN[calls.kind].client.trial.loaded
                await trial(calls, connect)
        except UnknownTask as error:
            calls.note_mistake("claim", f"failed: {error}")
        except (LookupError, TypeError, ValueError, AttributeError):  # the trial could not unpack the last result
            what = f"returned a result of the wrong form. The method's contract is: {rule(calls.kind, calls.last)}"
            calls.note_mistake(calls.last, what)

    # Each method that was called has an entry in `mistakes`, even if it made none.
    uncalled = [
        method
        for method in methods(calls.kind, has_cas=calls.info.has_cas, features=calls.features)
        if method not in calls.mistakes
    ]
    if uncalled:
        calls.skipped.append(f"{', '.join(uncalled)}: not called, because an earlier call failed")


async def _prove(tried: Sequence[tuple[TrialCalls, Make]], cluster: Cluster, node: Node) -> None:
    """Prove that the clients send each request once."""
    ports = [] if cluster.backend.name == SIMULATED else await ports_of(node)
    if not ports:
        for calls, _ in tried:
            calls.skipped.append("could not check that requests are sent only once: the node has no network")
        return

    async def prove_facet(calls: TrialCalls, make: Make, proxies: Proxies) -> None:
        async with closing(make) as connect:
            await prove(calls, proxies, connect)

    opened = [(calls, make) for calls, make in tried if calls.kind in BUILT_IN and not calls.mistakes["open"]]
    for is_membership, at_once in ((False, AT_ONCE), (True, 1)):  # a cluster changes its members one by one
        proxies = Proxies(node, ports, at_once)
        group = [
            calls_and_make for calls_and_make in opened if (calls_and_make[0].kind == "membership") is is_membership
        ]
        await asyncio.gather(*(prove_facet(calls, make, proxies) for calls, make in group))
