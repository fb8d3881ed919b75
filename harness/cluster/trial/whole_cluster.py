"""Tries what a run needs besides the clients: status, shared state, actions, a restart, a new member, a takeover."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import HarnessError, OpError, describe
from kingslayer.clusters.systems.described.shared_state import facet_to_probe, why_unrelated
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving import lease_key
from kingslayer.harness.cluster.evidence.recovery import silent_nodes
from kingslayer.harness.cluster.trial.calls import TrialCalls
from kingslayer.harness.cluster.trial.takeover import try_takeover
from kingslayer.harness.run.signals.watchdog import Blocked
from kingslayer.nemesis.families import membership
from kingslayer.platforms.signals import SIGKILL

ACTION_S: Final = 15.0
RESTART_S: Final = 60.0
POLL_S: Final = 0.05


async def try_cluster(cluster: Cluster, options: Mapping[str, Any], serving: str) -> TrialCalls:
    """Try the nodes' status, their shared state, each action, a restart and [members]. `serving` serves clients."""
    calls = TrialCalls("cluster", cluster.names, cluster.info)
    calls.skipped += [doubt.text for doubt in cluster.doubts if doubt.is_always_shown]
    for name in cluster.names if cluster.has_status else ():
        with calls.noting("status"):
            await cluster.status(name)
    await _try_sharing(calls, cluster, options, serving)
    for name, action in actions_of(cluster.system).items():
        if name != "move-leader" or len(cluster.names) > 1:
            calls.mistakes[name] = []  # marks it as tried
            try:
                async with asyncio.timeout(ACTION_S):
                    await action(cluster.system, cluster.nodes[await cluster.leader() or serving])
            except (Exception, Blocked) as error:
                calls.note_mistake(name, f"failed: {_why(error)}")
    await _try_restart(calls, cluster, cluster.names[-1])
    if cluster.info.is_described and cluster.membership:
        await _try_members(calls, cluster)
    await try_takeover(calls, cluster)
    await _try_lease_key(calls, cluster)
    return calls


async def _try_lease_key(calls: TrialCalls, cluster: Cluster) -> None:
    """Boot again behind the relay of the fault `statement`, and show which requests contain the key of [lease]."""
    if not cluster.topology.can_aim_at_lease:
        return
    await cluster.boot(relays_statements=True)
    try:
        await lease_key.show_matches(cluster, calls.proved.append)
    except lease_key.WrongLeaseKey as error:
        calls.note_mistake("lease", f"was not found: {error.message}\n{error.hint}")


async def _try_members(calls: TrialCalls, cluster: Cluster) -> None:
    """Replace one follower, as the fault `membership` does."""
    nodes_min = membership.FAMILY.nodes_min
    if len(cluster.names) < nodes_min or calls.mistakes.get("restart"):
        calls.skipped.append(f"members: not tried, because that needs {nodes_min} running nodes")
        return

    leader = await cluster.leader()
    follower = next(name for name in reversed(cluster.names) if name != leader)
    change = membership.MembershipFault(cluster, membership.MembershipParams("one", (follower,)))
    calls.mistakes["members"] = []  # marks it as tried
    try:
        result = await change.inject()
        await change.verify()
        await change.heal()
    except HarnessError as error:
        calls.note_mistake("members", f"could not be changed: {error.message}\n{error.hint}")
    else:
        calls.require("members", bool(result["removed"]), f"could not be changed: {result.get('note')}")


async def _try_sharing(calls: TrialCalls, cluster: Cluster, options: Mapping[str, Any], serving: str) -> None:
    """Check that two nodes share their state, rather than each forming a cluster of its own."""
    pair = [serving, *(name for name in cluster.names if name != serving)][:2]
    kind = facet_to_probe(cluster.system.facets)
    if kind is None or len(pair) < 2:
        return
    why = None
    with suppress(Exception, Blocked):  # the trial of the facet has reported its mistakes
        clients = {name: cluster.facet(kind, name, options) for name in pair}
        why = await why_unrelated(kind, clients, cluster.info.features_of(kind))
    if why is not None:  # None: a call failed. "": the nodes share their state
        calls.mistakes["shared state"] = []  # marks it as tried
        calls.require("shared state", not why, f"is missing: {why}. Check how the servers find their peers")


async def _try_restart(calls: TrialCalls, cluster: Cluster, name: str) -> None:
    """Kill and restart a node's server, and note a mistake if it does not become ready again."""
    node = cluster.nodes[name]
    why_silent = partial(cluster.why_silent, name)
    if await why_silent():
        calls.skipped.append(f"restart: not tried, because {name} is not ready before it, either")
        return

    calls.mistakes["restart"] = []  # marks it as tried
    await node.signal(SIGKILL)
    while await node.state() != "dead":
        await asyncio.sleep(POLL_S)

    end_s = asyncio.get_running_loop().time() + RESTART_S
    try:
        await cluster.restart(name)
    except HarnessError as error:
        calls.note_mistake("restart", f"of {name} failed: {_why(error)}")
        return

    while await why_silent() and await node.state() != "dead":
        if asyncio.get_running_loop().time() >= end_s:
            break
        await asyncio.sleep(POLL_S)
    still_silent = await silent_nodes(cluster, POLL_S, healed=False, asks={name: why_silent})
    for silence in still_silent.values():
        what = f"of {name} failed: its server is {silence.state}, and must start again with the same command and data"
        calls.note_mistake("restart", "\n".join([what, *silence.log]))


def _why(error: BaseException) -> str:
    """Return an error in words. An OSError without a message is a timeout."""
    if isinstance(error, HarnessError):
        return error.message
    if isinstance(error, OpError):
        return error.error
    return (str(error) or f"no answer within {ACTION_S:g} s") if isinstance(error, OSError) else describe(error)
