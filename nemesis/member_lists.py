"""Asks the nodes for their lists of members, which is how each change of members is verified."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Final

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster, HasMembership
from kingslayer.nemesis.measure import LOGS, until

LISTED_S: Final = 2.0
"""How long all members must list a removed node before that counts."""
WRITE_WITHIN_S: Final = 30.0
WATCH_S: Final = 0.1


def membership_of(cluster: Cluster) -> HasMembership:
    """Return how a cluster's nodes leave and join, or raise FaultError if they cannot."""
    system = cluster.membership
    if system is None:
        raise FaultError("this system does not support membership changes", "remove membership from --nemesis")
    return system


async def wait_for_lists(
    cluster: Cluster,
    asked: Callable[[], Sequence[str]],
    wanted: Collection[str],
    *,
    ignored: Collection[str] = (),
    polls_max: int,
) -> None:
    """Poll the nodes that `asked` returns, until each lists exactly `wanted` besides `ignored`.

    Raises:
        FaultError: they do not.
    """
    system = membership_of(cluster)
    nodes = cluster.nodes

    async def find_mismatches() -> list[str]:
        names = asked()
        if not names:
            return ["no member runs"]
        answers = await asyncio.gather(*(system.members(nodes[name]) for name in names), return_exceptions=True)
        mismatches = [mismatch_of(name, answer) for name, answer in zip(names, answers, strict=True)]
        return [mismatch for mismatch in mismatches if mismatch]

    def mismatch_of(name: str, members: frozenset[str] | BaseException) -> str:
        if isinstance(members, BaseException):
            return f"{name} does not report its members: {str(members) or type(members).__name__}"
        known = members.difference(ignored) & nodes.keys()  # clients may add members that are not nodes
        return "" if known == {*wanted} else f"{name} reports the members {', '.join(sorted(known))}"

    what = f"the nodes do not all report the expected members {', '.join(wanted)}"
    await until(find_mismatches, what, LOGS, polls_max=polls_max)


async def listed_again(
    cluster: Cluster, removed: Sequence[str], staying: Sequence[str], *, needs_write: bool
) -> list[str] | None:
    """Return the removed nodes that all of `staying` list for a while; None if that cannot be judged now.

    A member that has just restarted may show an old list. After other faults, all may show an old list until a new
    leader commits something, which `needs_write` waits for.
    """
    system = membership_of(cluster)
    listed = [*removed]
    for is_second_look in (False, True):
        if is_second_look and listed:
            if needs_write and not await _sees_write(cluster):
                return None
            await asyncio.sleep(LISTED_S)

        asking = (system.members(cluster.nodes[name]) for name in staying)
        for members in await asyncio.gather(*asking, return_exceptions=True):
            if isinstance(members, BaseException):
                return None
            listed = [name for name in listed if name in members]
    return listed


async def _sees_write(cluster: Cluster) -> bool:
    """Return whether the cluster acknowledges a client's write within WRITE_WITHIN_S."""
    clock = asyncio.get_running_loop().time
    deadline_s = clock() + WRITE_WITHIN_S
    writes = cluster.traffic.writes
    before = writes.total()
    while writes.total() == before and clock() < deadline_s:
        await asyncio.sleep(WATCH_S)
    return writes.total() > before
