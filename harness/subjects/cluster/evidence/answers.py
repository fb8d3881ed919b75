"""Finds the nodes that say that they are ready, but answer no client any more, or fail one operation for good.

The probes come after the final operations, and are not in the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.routes import Routes
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.evidence import recovery
from kingslayer.harness.subjects.cluster.evidence.probes import ProbeAttempt, RecoveryProbe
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
        now = sum(bool(other.done) or not other.why_failed for other in self.first.values())
        willing = (counts for other, counts in self.routes.early.items() if not self._declines(other, attempt.last))
        before = sum(any(map(counts.get, self.probe.like)) for counts in willing)
        return now > 0 and max(now, before) >= self.quorum

    def has_lost_operation(self, node: str, attempt: ProbeAttempt) -> bool:
        """Return whether a node has failed an operation that it used to do, or one about its own grant.

        Only successes count here. A follower may refuse a taken lock from its own copy, and yet fail to grant one.
        """
        f = attempt.last
        early = self.routes.done_early
        # The time before the first fault is too short for each operation on each node. Any change of the life cycle
        # shows that a node was no standby then.
        changes = {done for other in self.first.values() for done in other.done if done != "read"}
        was_active = not early[node].isdisjoint({f, *changes})
        is_its_job = f in self.routes.done[node] or attempt.has_grant
        if not (was_active and is_its_job):
            return False

        now = sum(f in other.done for other in self.first.values())
        before = sum(f in done for done in early.values())
        return now > 0 and max(now, before) >= self.quorum

    def is_at_fault(self, node: str, attempt: ProbeAttempt) -> bool:
        """Return whether a probe has failed that had to succeed."""
        if not attempt.why_failed or self._declines(node, attempt.last):
            return False
        return self.is_mute(node, attempt) or self.has_lost_operation(node, attempt)

    def _declines(self, node: str, f: str) -> bool:
        """Return whether a healthy node answered some requests but could not do this one, as a read-only replica."""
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
    quorum = max(2, len(cluster.names) // 2 + 1)
    if not routes.answering or len(routes.served) < quorum:  # a checker reports a dead cluster, or a lone server
        return

    expected = routes.served.keys() - routes.answering
    if probe.has_life_cycle:
        expected |= routes.served.keys() & routes.done_early.keys()
    latest = await _probe_all(probe, expected)
    if not any(attempt.why_failed for attempt in latest.values()):
        return
    others = await _probe_all(probe, set(cluster.names) - expected)
    duties = _Duties(routes, probe, latest | others, quorum)

    async def ask(node: str) -> str:
        latest[node] = await probe.send(node)
        return latest[node].why_failed if duties.is_at_fault(node, latest[node]) else ""

    asks = {node: partial(ask, node) for node, attempt in latest.items() if duties.is_at_fault(node, attempt)}
    for node, silence in (await recovery.silent_nodes(cluster, patience_s, tell=tell, asks=asks)).items():
        recorder.record(f"{READY}:{node}", "invoke", READY, node, None, None)
        if await cluster.why_silent(node):
            diagnosis = silence  # earlier answers count only against a node that still claims to be ready
        elif duties.is_mute(node, latest[node]):
            # A node that answered only after the first fault may be a standby that has stepped back.
            diagnosis = replace(silence, answered=routes.served[node], may_stand_by=node not in routes.early)
        else:
            diagnosis = replace(silence, answered=routes.served[node], operation=latest[node].last)
        recovery.record(cluster, recorder, node, diagnosis)


async def _probe_all(probe: RecoveryProbe, nodes: Collection[str]) -> dict[str, ProbeAttempt]:
    names = sorted(nodes)
    return dict(zip(names, await asyncio.gather(*map(probe.send, names)), strict=True))
