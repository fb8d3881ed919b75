"""Probes the nodes that say that they are ready, but answered no client in the final phase.

The probes are not in the history: they only read, or write a key that no client uses.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import Definite, NotLeader, OpError, describe, is_programming_error
from kingslayer.api.protocols import Client
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.routes import Routes
from kingslayer.harness.signals.hooks import TookTooLong, limited
from kingslayer.harness.subjects.cluster import recovery
from kingslayer.harness.subjects.cluster.canaries import store_once
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.history.op import READY, Call
from kingslayer.options.config import RunConfig
from kingslayer.workloads.canaries import Canary

ANSWER_S: Final = 10.0
AGAIN_S: Final = 0.2
"""The timeout of a probe, and the pause before a failed one is repeated."""


class Probe(NamedTuple):
    """A request for one node, and how many such requests that node `answered` before the first fault."""

    send: Callable[[], Awaitable[object]]
    answered: int


def probes(
    cluster: Cluster, config: RunConfig, routes: Routes, client: Callable[[str], Client], canary: Canary | None
) -> dict[str, Probe]:
    """Return a probe for each node that answered clients before the faults, and none in the final phase.

    There are none unless followers answer, too: a deposed leader may answer as little as the followers did.
    """
    if not routes.answering:  # a dead cluster is `stuck`
        return {}
    found: dict[str, Probe] = {}
    if routes.reads:
        for name, reads in routes.reads.items():
            if reads.last and 2 * reads.answered > reads.asked:
                found[name] = Probe(partial(_read, client, name, reads.last), reads.answered)
    elif canary:
        keys = (f"probe{number}" for number in itertools.count())

        async def store(name: str) -> None:
            await store_once(cluster.facet(config.facet(canary.facet), name, config.options), canary, next(keys))

        found = {name: Probe(partial(store, name), each.answered) for name, each in routes.changes.items() if each.last}
    if len(found) < 2 or 2 * len(found) <= len(routes.reads or routes.changes):
        return {}
    return {name: found[name] for name in sorted(found) if name not in routes.answering}


async def require(
    cluster: Cluster, recorder: Recorder, found: Mapping[str, Probe], patience_s: float, tell: Callable[[str], None]
) -> None:
    """Repeat each probe until its node answers, and record the nodes that never do; see `recovery.recover`."""
    asks = {name: partial(_why_no_answer, cluster, probe) for name, probe in found.items()}
    for name, silence in (await recovery.silent_nodes(cluster, patience_s, tell=tell, asks=asks)).items():
        recorder.record(f"{READY}:{name}", "invoke", READY, name, None, None)
        answered = 0 if await cluster.why_silent(name) else found[name].answered
        recovery.record(cluster, recorder, name, msgspec.structs.replace(silence, answered=answered))


async def _read(client: Callable[[str], Client], name: str, call: Call) -> None:
    one = client(name)
    try:
        await limited(ANSWER_S, one.open)
        await limited(ANSWER_S, one.invoke, call)
    finally:
        with contextlib.suppress(Exception):
            await limited(recovery.ASK_S, one.close)


async def _why_no_answer(cluster: Cluster, probe: Probe) -> str:
    """Send a probe. Return why it failed, or "" if the node answered."""
    try:
        await probe.send()
    except Exception as error:  # a client may raise anything
        if isinstance(error, NotLeader) or (isinstance(error, Definite) and error.observed is not msgspec.UNSET):
            return ""
        said = error.error if isinstance(error, OpError) else describe(error)
        why = "a request got no answer in time" if isinstance(error, TookTooLong) else f"a request ended with {said}"
        if is_programming_error(error):
            cluster.mistakes.add(why)
        await asyncio.sleep(AGAIN_S)
        return why
    return ""
