"""Inspects the nodes after the workload: leftover faults, data checksums and server exits.

The results are recorded in the history, where the checkers judge them.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.protocols import Node, NodeDigest
from kingslayer.clusters.systems.shared.server import log_tail
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.recovery import slowdown
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.run import store as files
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.stalls import record_stall
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import CONDITION, DIGEST, ENDED
from kingslayer.nemesis.families import family
from kingslayer.nemesis.points import summed
from kingslayer.options.config import Schedule

CONDITION_S: Final = 3.0
"""How long to wait after the last heal for a node's OS state, such as rlimits, to return to its pre-fault value."""
CONDITION_POLL_S: Final = 0.05
DIFFERENCES_MAX: Final = 6
"""How many leftovers of a node a message names. It only counts the others."""
LAST_LINE_BYTES: Final = 300
"""How much of a log's end is read to quote its last line."""

ROUNDS: Final = 3
"""The fewest times that differing digests are fetched, so that a passing difference can disappear."""
ROUND_S: Final = 0.5
"""The pause between attempts to get equal data checksums from all nodes, since a follower may lag behind."""
CATCH_UP_S: Final = 10.0
"""How long to keep polling digests while a healthy node lags behind the others."""

SPARED_MAX: Final = 3
"""How many of the failpoints that no fault has hit a message names."""
SERVICE_POLL_S: Final = 0.5
"""How often a shared service is checked for a crash, throughout the run."""

Condition = Mapping[str, Sequence[str]]
"""A snapshot of the OS state that faults can change: a list of entries per category (rules, mounts, limits, …)."""


async def conditions(cluster: Cluster) -> dict[str, Condition]:
    """Return a snapshot of each machine's firewall rules, mounts, limits and similar state, by machine name."""
    snapshots = await asyncio.gather(*(node.condition() for node in cluster.machines.values()))
    return dict(zip(cluster.machines, snapshots, strict=True))


async def compare_conditions(cluster: Cluster, before: Mapping[str, Condition], recorder: Recorder) -> None:
    """Check that faults left no firewall rules, mounts or limits behind, by comparing each node with `before`.

    The result is recorded in the history: ok, or info with the differences.
    """
    await asyncio.gather(*(_compare(node, before[name], recorder) for name, node in cluster.machines.items()))


async def _compare(node: Node, before: Condition, recorder: Recorder) -> None:
    """Poll a node until its OS state equals `before`, for at most CONDITION_S, and record the result."""
    process = f"{CONDITION}:{node.name}"
    recorder.record(process, "invoke", CONDITION, node.name, None, None)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + CONDITION_S
    while True:
        try:
            leftovers = differences(before, await node.condition())
        except Exception as error:  # the node's agent may be gone
            leftovers = [f"the node does not answer: {error}"]
        if not leftovers:
            recorder.record(process, "ok", CONDITION, node.name, None, {"same": sorted(before)})
            return
        if loop.time() >= deadline_s:
            recorder.record(process, "info", CONDITION, node.name, None, None, error="; ".join(leftovers))
            return
        await asyncio.sleep(CONDITION_POLL_S)


def differences(before: Condition, after: Condition) -> list[str]:
    """List the differences between two snapshots of a node's OS state, in the categories that both contain."""
    changes = []
    for category in before.keys() & after.keys():
        had = Counter(before[category])
        has = Counter(after[category])
        # Strays are processes that earlier servers have left running. A program that did so before the faults may start
        # and end processes at any time, so only new names count.
        if category == "strays":
            has = Counter(name for name in after[category] if name not in had)
            had = Counter()
        changes += [f"{category}: has {item}" for item in (has - had).elements()]
        changes += [f"{category}: no longer has {item}" for item in (had - has).elements()]
    changes.sort()
    more = len(changes) - DIFFERENCES_MAX
    return [*changes[:DIFFERENCES_MAX], f"and {more} more"] if more > 0 else changes


async def compare_data(cluster: Cluster, recorder: Recorder, late: Collection[str] = ()) -> None:
    """Record each node's data checksum, retrying until they agree or time is up. No-op without checksum support.

    The `late` nodes have not recovered, so a missing answer from them causes no retry.
    """
    if not cluster.has_digest:
        return
    loop = asyncio.get_running_loop()
    # Nodes with sparse digests keep those of only a few revisions, so waiting may never give a common one.
    end_s = loop.time() + (0 if cluster.info.sparse_digests else CATCH_UP_S * slowdown())
    for attempt in itertools.count(1):
        digests = await _digests_of_all(cluster, recorder)
        compared = [digest for name, digest in digests.items() if digest or name not in late]
        first = compared[0] if compared else None
        if first and all(digest == first for digest in compared[1:]):
            return

        # Waiting helps a node that lags, but not nodes that differ at the same revision.
        is_same_revision = first and all(digest and digest.at == first.at for digest in compared[1:])
        if attempt >= ROUNDS and (is_same_revision or loop.time() >= end_s):
            return
        await asyncio.sleep(ROUND_S)


async def _digests_of_all(cluster: Cluster, recorder: Recorder) -> dict[str, NodeDigest | None]:
    """Ask the nodes in turn. The first answer sets the revision for the others, so that the digests are comparable."""
    digests: dict[str, NodeDigest | None] = {}
    for name in cluster.serving:
        revision = next((digest.at for digest in digests.values() if digest is not None), None)
        digests[name] = await _digest(cluster, name, revision, recorder)
    return digests


async def _digest(cluster: Cluster, name: str, revision: object, recorder: Recorder) -> NodeDigest | None:
    """Fetch and record a node's digest at a revision, or at its latest one for None. Return None on a failure."""
    process = f"{DIGEST}:{name}"
    recorder.record(process, "invoke", DIGEST, name, None, None)
    try:
        digest = await cluster.digest(name, revision)
    except Exception as error:  # a node may answer with anything, or not at all
        recorder.record(process, "info", DIGEST, name, None, None, error=str(error) or type(error).__name__)
        # In a user's system it may be a bug, so keep the traceback.
        if is_users(cluster.system):
            recorder.exception(DIGEST, name, error)
        return None
    recorder.record(process, "ok", DIGEST, name, None, {"at": digest.at, "digest": digest.digest})
    return digest


async def warn_of_unseen_sites(cluster: Cluster, schedule: Schedule, warn: Callable[[str], None]) -> None:
    """Warn about each failpoint pattern that has matched nothing during the boot."""
    steps = (step for step in schedule.steps if "file_points" in family(step.kind).uses)
    if patterns := sorted({step.params.get("pattern", "") for step in steps} - {""}):
        sites = summed([await node.file_points.sites() for node in cluster.nodes.values()])
        for pattern in (regex for regex in patterns if not any(re.search(regex, site) for site in sites)):
            warn(
                f"no failpoint matches {pattern!r} so far; the servers have reached these: {', '.join(sites) or 'none'}"
            )


async def store_sites(cluster: Cluster, folder: RunFolder) -> dict[str, int]:
    """Save how often the servers reached each failpoint, if the run traced that. Return the hits at each."""
    parts = [part for part in ("file_points", "function_points") if part in cluster.parts]
    with suppress(HarnessError):  # record_ends records that a machine is gone
        if counts := [await getattr(node, part).sites() for node in cluster.nodes.values() for part in parts]:
            sites = {name: {"visits": site.visits, "hits": site.hits} for name, site in summed(counts).items()}
            folder.write(files.SITES, json.dumps(sites, indent=1).encode())
            return {name: site["hits"] for name, site in sites.items()}
    return {}


async def tell_of_spared_sites(cluster: Cluster, tell: Callable[[str], None]) -> None:
    """Tell the user which file operations the servers performed without a fault ever being injected in them."""
    if "file_points" not in cluster.parts:
        return
    with suppress(HarnessError):
        sites = summed([await node.file_points.sites() for node in cluster.nodes.values()])
        if spared := [name for name in reversed(sites) if not sites[name].hits]:
            examples = ", ".join(spared[:SPARED_MAX]) + (f", and more in {files.SITES}" if spared[SPARED_MAX:] else "")
            tell(f"no fault has hit {len(spared)} of {len(sites)} sites; --points can aim at them: {examples}")


async def record_stalls(cluster: Cluster, recorder: Recorder) -> None:
    """Ask each reachable node for the periods in which it got no CPU time, and record them in the history."""
    for node in cluster.machines.values():
        before_ns = recorder.now_ns()
        try:
            stalls = await node.stalls()
        except HarnessError:  # record_ends records that the machine is gone
            continue
        after_ns = recorder.now_ns()
        for begin_ago_ns, end_ago_ns in stalls:
            # The node answered at some time between the two readings of the clock, so take the widest interval.
            end_ns = after_ns - end_ago_ns
            if end_ns >= 0:  # a node may stall while the cluster boots
                record_stall(recorder, node.name, max(0, before_ns - begin_ago_ns), end_ns)


async def record_ends(cluster: Cluster, recorder: Recorder) -> None:
    """Record every unexpected server exit, and every lost machine."""
    alarms = Alarms(cluster.system)
    for node in cluster.nodes.values():
        try:
            ends = await node.ends()
        except HarnessError as error:
            recorder.record(f"{ENDED}:{node.name}", "info", ENDED, node.name, None, None, error=error.message)
            continue
        now_ns = recorder.now_ns()
        for end in ends:
            time_ns = now_ns - end.ago_ns
            if time_ns >= 0:  # servers may end while the cluster boots
                value = msgspec.to_builtins(alarms.explain(end, time_ns))
                if cluster.outage:  # a crashed shared service may excuse the exit
                    value["shortage"] = cluster.outage
                recorder.record(f"{ENDED}:{node.name}", "ok", ENDED, node.name, None, value)


async def watch_service(cluster: Cluster, name: str) -> None:
    """Monitor a shared service, such as a database, and raise if it crashes, so that the nodes are not blamed.

    Raises:
        ClusterError: it has ended, or its machine is gone.
    """
    node = cluster.services[name]
    # Exits during the boot, such as that of an init command, are no crashes.
    harmless_exit_count = len(await node.ends())
    while True:
        exits = await node.ends()
        # An exit is harmless if the service answers all the same.
        if len(exits) != harmless_exit_count and await cluster.why_silent(name):
            break
        harmless_exit_count = len(exits)
        await asyncio.sleep(SERVICE_POLL_S)

    cluster.outage = f"the service {name} ended"
    what = f"{cluster.outage} with the code {exits[-1].code}, and kingslayer had not ended it"
    raise ClusterError(what, await log_tail(node))


async def tell_ends(cluster: Cluster, warn: Callable[[str], None]) -> None:
    """Warn about each server that exited by itself, and quote its last log line."""
    for node in cluster.nodes.values():
        try:
            if exits := await node.ends():
                tails = [await node.read(log, tail_bytes=LAST_LINE_BYTES) for log in cluster.system.logs[:1]]
                line = b"".join(tails).decode(errors="replace").strip().rpartition("\n")[2]
                warn(f"the server of {node.name} ended with the code {exits[-1].code}" + (f": {line}" if line else ""))
        except HarnessError as error:  # such as a machine that cannot run this server
            warn(f"the machine of {node.name} failed: {error.message}")
