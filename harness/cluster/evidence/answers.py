"""Finds the nodes that say that they are ready, but answer no client, or fail or refuse one operation for good.

The probes come after the final operations, and are not in the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.probes import ProbeAttempt, RecoveryProbe
from kingslayer.harness.cluster.evidence.refusals import refusing_nodes
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.routes import Routes
from kingslayer.history.op import READY


@dataclass(frozen=True)
class _Duties:
    """Decides which failures count against a node, from the run and from the `first` probe of each node.

    Followers may fail by design. So another node must do now what this one fails, and a majority must do it now or have
    done it before the faults.
    """

    routes: Routes
    probe: RecoveryProbe
    first: Mapping[str, ProbeAttempt]
    quorum: int

    def is_mute(self, node: str, attempt: ProbeAttempt) -> bool:
        """Return whether a node has answered nothing since the last heal, although it had to."""
        if attempt.done or node in self.routes.answering:
            return False

        # The node had to answer if some node does now, and a quorum does now or did before the faults.
        answering_now = sum(bool(other.done) or not other.why_failed for other in self.first.values())
        early_answers = (
            counts for other, counts in self.routes.early.items() if not self._declines(other, attempt.last)
        )
        # Only answers to operations of the same kind as the probe's first request count.
        answered_before = sum(any(map(counts.get, self.probe.like)) for counts in early_answers)
        return answering_now > 0 and max(answering_now, answered_before) >= self.quorum

    def has_lost_operation(self, node: str, attempt: ProbeAttempt) -> bool:
        """Return whether a node has failed an operation that it used to do, or one about its own grant.

        Only successes count here. A follower may refuse a taken lock from its own copy, and yet fail to grant one.
        """
        f = attempt.last
        done_early = self.routes.done_early
        # The time before the first fault is too short for each operation on each node. Any change of the life cycle
        # shows that a node was no standby then.
        changes = {done for other in self.first.values() for done in other.done if done != "read"}
        was_active = not done_early[node].isdisjoint({f, *changes})
        is_its_job = f in self.routes.done[node] or attempt.has_grant
        if not (was_active and is_its_job):
            return False

        # The failure counts if some node does the operation now, and a quorum does now or did before the faults.
        succeeding_now = sum(other.has_done_last_of(attempt) for other in self.first.values())
        succeeded_before = sum(f in done for done in done_early.values())
        return succeeding_now > 0 and max(succeeding_now, succeeded_before) >= self.quorum

    def is_at_fault(self, node: str, attempt: ProbeAttempt) -> bool:
        """Return whether a probe has failed that had to succeed."""
        if not attempt.why_failed or self._declines(node, attempt.last):
            return False
        return self.is_mute(node, attempt) or self.has_lost_operation(node, attempt)

    def _declines(self, node: str, f: str) -> bool:
        """Return whether, before the faults, a node answered but always failed `f`, as a read-only replica does."""
        routes = self.routes
        return node in routes.early and f in routes.erred_early[node] - routes.done_early[node]


async def require(
    cluster: Cluster,
    recorder: Recorder,
    routes: Routes,
    probe: RecoveryProbe,
    patience_s: float,
    tell: Callable[[str], None],
) -> None:
    """Probe each node that should serve, and record those that keep failing."""
    quorum = max(2, len(cluster.serving) // 2 + 1)
    if not routes.answering or len(routes.served) < quorum:  # a checker reports a dead cluster, or a lone server
        return

    # Probe the nodes that answered earlier, but not in the last phase. A probe with a life cycle can also reveal a
    # single lost operation, so it also goes to each node that had a success before the faults.
    must_serve = routes.served.keys() - routes.answering
    if probe.has_life_cycle:
        must_serve |= routes.served.keys() & routes.done_early.keys()
    await probe.find_failed_reads()
    must_serve |= routes.served.keys() & probe.failed_reads.keys()
    must_serve |= {*cluster.spares} - routes.served.keys()  # one that has joined may never have answered
    must_serve &= {*cluster.serving}
    attempts = await _probe_all(probe, must_serve)
    for node, silence in (await refusing_nodes(cluster, routes, probe, attempts, patience_s, tell)).items():
        recorder.record(f"{READY}:{node}", "invoke", READY, node, None, None)
        recovery.record(cluster, recorder, node, silence)
    if not any(attempt.why_failed for attempt in attempts.values()):
        return

    # The other nodes show whether a failure counts against a node.
    other_attempts = await _probe_all(probe, set(cluster.serving) - must_serve)
    duties = _Duties(routes, probe, attempts | other_attempts, quorum)

    async def ask(node: str) -> str:
        attempts[node] = await probe.send(node)
        return attempts[node].why_failed if duties.is_at_fault(node, attempts[node]) else ""

    asks = {node: partial(ask, node) for node, attempt in attempts.items() if duties.is_at_fault(node, attempt)}
    for node, silence in (await recovery.silent_nodes(cluster, patience_s, tell=tell, asks=asks)).items():
        recorder.record(f"{READY}:{node}", "invoke", READY, node, None, None)
        if await cluster.why_silent(node):
            diagnosis = silence  # earlier answers count only against a node that still claims to be ready
        elif duties.is_mute(node, attempts[node]):
            # A node that answered only after the first fault may be a standby that has stepped back.
            diagnosis = replace(silence, answered=routes.served[node], may_stand_by=node not in routes.early)
        else:
            diagnosis = replace(silence, answered=routes.served[node], operation=attempts[node].last)
        recovery.record(cluster, recorder, node, diagnosis)


async def _probe_all(probe: RecoveryProbe, nodes: Collection[str]) -> dict[str, ProbeAttempt]:
    names = sorted(nodes)
    return dict(zip(names, await asyncio.gather(*map(probe.send, names)), strict=True))
