"""Tries a system: boots one node, calls each method of each facet, and proves that requests are sent once."""

from __future__ import annotations

import asyncio
import copy
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, cast

from kingslayer.config import RunConfig
from kingslayer.errors import ClusterError
from kingslayer.facets import Facet
from kingslayer.harness.cluster.checked_facets import PROTOCOLS, methods
from kingslayer.harness.cluster.client_processes.child import Address
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.registry import SIMULATED
from kingslayer.harness.cluster.session import Session, check_options
from kingslayer.harness.run.observer import Observer
from kingslayer.harness.signals.interrupt import may_block_s, stopped_by_signals, unless
from kingslayer.harness.signals.interrupt import run as run_loop
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.signals.watchdog import Watchdog
from kingslayer.harness.trial.calls import Calls, Stopped, closing
from kingslayer.harness.trial.facet_changes import prove
from kingslayer.harness.trial.facets import TRIALS
from kingslayer.harness.trial.node_relays import Proxies, ports_of
from kingslayer.protocols import Node

LIMIT_S: Final = 180.0
BLOCK_S: Final = 1.0
"""How long the clients' code may block the event loop."""

NODE: Final = "n1"
AT_ONCE: Final = 16
"""How many clients are held to the proof at the same time."""

Make = Callable[..., Facet]
"""Makes a client, not opened yet, of the node or of what takes its place at an address."""


def try_system(config: RunConfig, observer: Observer) -> Sequence[Calls]:
    """Boot one node, try every facet, and remove the node.

    Args:
        config: its system, version, backend and options are used.
        observer: receives the progress.

    Returns:
        For each facet what was called, and the mistakes.

    Raises:
        HarnessError: the configuration is wrong, or the node does not start within LIMIT_S.
    """
    logging.getLogger("asyncio").setLevel(logging.ERROR)  # it warns of writes to connections that the proxy has cut
    check_options(config)
    session = Session.open(config, observer)

    async def whole() -> Sequence[Calls]:
        stop = Stop()
        with stopped_by_signals(stop, observer.warn, may_block_s(session.system)) as watchdog:
            async with session.cluster(config, stop) as cluster:
                observer.phase("booting 1 node")
                return await unless(stop, _try(cluster, config, observer, watchdog))

    return run_loop(whole())


async def _try(cluster: Cluster, config: RunConfig, observer: Observer, watchdog: Watchdog) -> Sequence[Calls]:
    try:
        async with asyncio.timeout(LIMIT_S):
            await cluster.boot()
            watchdog.only_interrupt(BLOCK_S)
            clients = {name: partial(_client, name, cluster, config) for name in _varieties(cluster)}
            tried = {name: await _call(name, make, observer) for name, make in clients.items()}
            observer.phase("losing requests and replies")
            await _prove([(calls, clients[name]) for name, calls in tried.items()], cluster)
            return list(tried.values())
    except TimeoutError:
        message = f"{config.system} could not be tried within {LIMIT_S:g} s"
        raise ClusterError(message, "one node should start in seconds: look for what its `boot` waits for") from None


def _varieties(cluster: Cluster) -> list[str]:
    """Return the names of the facets, without those that only stand for one of several varieties."""
    names = list(cluster.system.facets)
    return [name for name in names if not any(other.startswith(f"{name}=") for other in names)]


def _client(name: str, cluster: Cluster, config: RunConfig, ip: str = "") -> Facet:
    """Return a client of the node, or of what takes its place at this address."""
    at, node = copy.copy(cluster), cluster.nodes[NODE]
    if ip:
        at.nodes = {NODE: cast(Node, Address(node.name, ip, node.folder))}
    return at.facet(name, NODE, config.options)


async def _call(name: str, make: Make, observer: Observer) -> Calls:
    """Call each method of a facet."""
    calls = Calls(name)
    if calls.kind not in PROTOCOLS:
        calls.skipped.append(f"kingslayer knows no facet {calls.kind!r}; it knows {', '.join(PROTOCOLS)}")
        return calls
    observer.phase(f"trying {name}")
    async with closing(make) as connect:
        with suppress(Stopped):
            await TRIALS[calls.kind](calls, connect)
    missing = [method for method in methods(calls.kind) if method not in calls.mistakes]
    if missing:
        calls.skipped.append(f"{', '.join(missing)}: not called, because an earlier call failed")
    return calls


async def _prove(tried: Sequence[tuple[Calls, Make]], cluster: Cluster) -> None:
    """Prove that the clients send each request once."""
    node = cluster.nodes[NODE]
    ports = [] if cluster.backend.name == SIMULATED else await ports_of(node)
    if not ports:
        for calls, _ in tried:
            calls.skipped.append("whether requests are sent once is not known: the node has no network")
        return

    async def prove_facet(calls: Calls, make: Make, proxies: Proxies) -> None:
        async with closing(make) as connect:
            await prove(calls, proxies, connect)

    opened = [(calls, make) for calls, make in tried if calls.kind in PROTOCOLS and not calls.mistakes["open"]]
    for alone, at_once in ((False, AT_ONCE), (True, 1)):  # a cluster changes its members one by one
        proxies = Proxies(node, ports, at_once)
        group = [each for each in opened if (each[0].kind == "membership") is alone]
        await asyncio.gather(*(prove_facet(calls, make, proxies) for calls, make in group))
