"""Probes the nodes that say that they are ready, but answered no client in the final phase.

The probes come after the final operations, and are not in the history.

`Routes` knows which nodes have answered clients: `served` in the whole run, `early` before the first fault, and
`answering` in the final phase. Its `read` is a read that has worked before.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import Definite, NotLeader, OpError, describe, is_programming_error
from kingslayer.api.protocols import Client
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.routes import Routes
from kingslayer.harness.signals.hooks import TookTooLong, limited
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.evidence import recovery
from kingslayer.harness.subjects.cluster.evidence.canaries import store_once
from kingslayer.history.op import READY, Call
from kingslayer.options.config import RunConfig
from kingslayer.workloads.workload import Workload, one_change, traits_of

ANSWER_S: Final = 10.0
"""The timeout of a probe. It is long, because a slow node must not be reported as one that never answers."""
AGAIN_S: Final = 0.2
"""The pause before a failed probe is repeated."""


class Probe(NamedTuple):
    """Sends a request to the node with this name. The workload's operations named `like` are of the same kind."""

    send: Callable[[str], Awaitable[object]]
    like: Sequence[str]


def probe(
    cluster: Cluster, config: RunConfig, routes: Routes, client: Callable[[str], Client], workload: Workload
) -> Probe | None:
    """Return a probe that reads, or else stores a canary, or else makes the workload's final change once more.

    A canary is a value or a lock under a key of its own. The final change is the write with which a workload ends. So
    the request that disturbs the data least is preferred. Return None if the workload has none of the three.
    """
    traits = traits_of(workload)
    if read := routes.read:
        return Probe(lambda name: _send(client(name), read), [read.f])
    if canary := traits.canary:
        keys = (f"probe{number}" for number in itertools.count())
        facet = partial(cluster.facet, config.facet(canary.facet), options=config.options)
        return Probe(lambda name: store_once(facet(name), canary, next(keys)), traits.stores)
    if one_change(workload):
        return Probe(lambda name: _send(client(name), one_change(workload)), traits.stores)
    return None


async def require(
    cluster: Cluster, recorder: Recorder, routes: Routes, probe: Probe, patience_s: float, tell: Callable[[str], None]
) -> None:
    """Probe each node that answered earlier in the run and not in the final phase, and record those that never answer.

    Followers may never answer by design. So a majority must answer the probe, or must have answered its like before the
    faults.
    """
    quorum = max(2, len(cluster.names) // 2 + 1)
    quiet = sorted(routes.served.keys() - routes.answering)
    if not (quiet and routes.answering) or len(routes.served) < quorum:  # a checker reports a dead cluster
        return

    asks = {name: partial(_why_no_answer, cluster, probe, name) for name in cluster.names}
    why_failed = dict(zip(asks, await asyncio.gather(*(ask() for ask in asks.values())), strict=True))
    answering_now = [*why_failed.values()].count("")
    answering_before = sum(any(map(counts.get, probe.like)) for counts in routes.early.values())
    if not answering_now or max(answering_now, answering_before) < quorum:
        return

    asks = {name: asks[name] for name in quiet if why_failed[name]}
    for name, silence in (await recovery.silent_nodes(cluster, patience_s, tell=tell, asks=asks)).items():
        recorder.record(f"{READY}:{name}", "invoke", READY, name, None, None)
        # Earlier answers count only against a node that still claims to be ready.
        answered = 0 if await cluster.why_silent(name) else routes.served[name]
        # A node that answered only after the first fault may be a standby that has stepped back.
        may_stand_by = bool(answered) and name not in routes.early
        diagnosis = msgspec.structs.replace(silence, answered=answered, may_stand_by=may_stand_by)
        recovery.record(cluster, recorder, name, diagnosis)


async def _send(client: Client, call: Call | None) -> None:
    """Open a new client, make one call, and close it. A failure to close says nothing about the node."""
    try:
        await limited(ANSWER_S, client.open)
        await limited(ANSWER_S, client.invoke, call)
    finally:
        with contextlib.suppress(Exception):
            await limited(recovery.ASK_S, client.close)


def _describe_failure(error: Exception) -> str:
    """Return how a probe has failed, in words for the verdict."""
    if isinstance(error, TookTooLong):
        return "a request got no answer in time"
    error_text = error.error if isinstance(error, OpError) else describe(error)
    return f"a request ended with {error_text}"


async def _why_no_answer(cluster: Cluster, probe: Probe, name: str) -> str:
    """Send a probe. Return why it failed, or "" if the node answered."""
    try:
        await probe.send(name)
    except Exception as error:  # a client may raise anything
        # A refusal is an answer, too, if it names the node's role or reports the state that it saw.
        has_seen_state = isinstance(error, Definite) and error.observed is not msgspec.UNSET
        if isinstance(error, NotLeader) or has_seen_state:
            return ""
        why = _describe_failure(error)
        if is_programming_error(error):
            # The verdict then blames the user's client, and not the node.
            cluster.mistakes.add(why)
        await asyncio.sleep(AGAIN_S)
        return why
    return ""
