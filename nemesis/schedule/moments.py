"""Events ("moments") that can trigger a fault: a change in a node's status, or a new line in its log.

The run asks every node for its status all the time, and reports the answers to the `MomentWatcher`. While a fault
waits, it asks every FAST_POLL_S. The watcher reads new lines of the logs by itself, as often.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.protocols import Node
from kingslayer.history.awaited_writes import AwaitedWrites
from kingslayer.nemesis.schedule.log_tail import LogTail
from kingslayer.options.config import When

BECAME_LEADER: Final = "became leader"
LOST_LEADERSHIP: Final = "lost leadership"
ELECTION: Final = "election"
LOG_LINE: Final = "log line"
SETTLED: Final = "settled"

MOMENTS: Final[Mapping[str, str]] = {
    BECAME_LEADER: "a node reports that it is the leader, and was not before, or was in an earlier term",
    LOST_LEADERSHIP: "a node that was the leader reports that it is not",
    ELECTION: "a node becomes a candidate, or no longer knows the leader that it knew",
    LOG_LINE: "a new line in a node's log matches `pattern`",
    SETTLED: "every node has answered since the wait began, and one is the leader",
}

UNSEEN: Final = "unseen"
"""The history field that names the awaited event, if a fault was injected although the event did not occur."""

WRITE: Final = "write"
"""The event of an acknowledged write, which an active fault may await."""

SUCCESSOR: Final = "successor"
"""The event of such a write after a takeover."""

FAST_POLL_S: Final = 0.02
LINE_CHARS_MAX: Final = 300
RECENT_S: Final = 1.0
"""A node counts as responsive if its last status is at most this old."""


@dataclass(frozen=True, slots=True)
class Moment:
    """An observed cluster event that a fault was waiting for.

    Attributes:
        node: the node on which it was seen.
        said: the node's status, or the line of its log.
        seen_s: when it was seen, by the event loop's clock.
    """

    node: str
    said: dict[str, Any]
    seen_s: float


@dataclass(eq=False)
class _WriteWait:
    """A fault's wait for acknowledged writes. `unserved` has the workloads that have had none since `since_s`."""

    since_s: float
    unserved: set[str]
    away: Collection[str] = ()
    has_write: asyncio.Event = field(default_factory=asyncio.Event)
    has_all: asyncio.Event = field(default_factory=asyncio.Event)


async def _is_set_by(event: asyncio.Event, deadline_s: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout_at(deadline_s):
            await event.wait()
    return event.is_set()


def has_come(moment: str, before: NodeStatus | None, now: NodeStatus) -> bool:
    """Return whether a node's change from the status `before` to `now` is the event `moment`.

    A node's first status shows no change. SETTLED depends on all nodes, so `MomentWatcher.report` decides it.
    """
    if before is None or moment == SETTLED:
        return False
    if moment == BECAME_LEADER:
        return now.role == "leader" and (before.role, before.term) != (now.role, now.term)
    if moment == LOST_LEADERSHIP:
        return before.role == "leader" and now.role != "leader"
    # The remaining event is ELECTION.
    has_lost_leader = before.leader is not None and now.leader is None
    return has_lost_leader or (now.role == "candidate" and before.role != "candidate")


class MomentWatcher:
    """Lets faults wait for cluster events, such as an election or a matching log line.

    Args:
        logs: the paths of the log files on each node.
        workloads: those whose clients write to the cluster.

    Attributes:
        successions: how often another node was seen to lead.
        served: how many waits for a write have ended with one.
        while_serving: what the run does after such a write, before the next fault may strike.
    """

    def __init__(self, nodes: Mapping[str, Node], logs: Sequence[str], workloads: Sequence[str] = ()) -> None:
        self._nodes = nodes
        self._logs = logs
        self._workloads = workloads
        self._last_status: dict[str, NodeStatus] = {}
        self._heard_s: dict[str, float] = {}
        self.successions = 0
        self.served = 0
        self.while_serving: Callable[[], Awaitable[None]] | None = None
        self._leader: str | None = None
        self._write_waits: list[_WriteWait] = []
        self._waiting: dict[asyncio.Future[Moment], str] = {}
        self._answered: dict[asyncio.Future[Moment], set[str]] = {}
        self._has_waiters = asyncio.Event()

    def report(self, node: str, status: NodeStatus) -> None:
        """Record a node's newest status, and wake the faults that wait for this change."""
        before = self._last_status.get(node)
        self._last_status[node] = status
        self._heard_s[node] = asyncio.get_running_loop().time()
        has_become_leader = status.role == "leader" and (before is None or has_come(BECAME_LEADER, before, status))
        if has_become_leader:
            if self._leader not in (None, node):
                self.successions += 1
            self._leader = node

        for waiter, moment in self._waiting.items():
            self._answered[waiter].add(node)
            if moment == SETTLED:
                has_occurred = status.role == "leader" and self._answered[waiter] >= self._nodes.keys()
            else:
                has_occurred = moment != LOG_LINE and has_come(moment, before, status)
            if has_occurred and not waiter.done():
                said = {"role": status.role, "term": status.term, "leader": status.leader}
                waiter.set_result(Moment(node, said, asyncio.get_running_loop().time()))

    def elected(self, node: str) -> None:
        """Wake the faults that wait for a new leader, because logs or responses suggest that `node` now leads."""
        self.successions += 1
        for waiter, moment in self._waiting.items():
            if moment == BECAME_LEADER and not waiter.done():
                waiter.set_result(Moment(node, {"guessed": True}, asyncio.get_running_loop().time()))

    def acknowledged(self, workload: str, took_s: float, node: str = "") -> None:
        """Note that a write of a workload has succeeded, `took_s` after it was sent.

        It counts only for waits that began before it was sent. An older write may have been committed before the fault.
        """
        sent_s = asyncio.get_running_loop().time() - took_s
        for wait in self._write_waits:
            is_of_successor = node not in wait.away and self.may_have_successor(wait.away)
            if sent_s >= wait.since_s and (is_of_successor or not wait.away):
                wait.unserved.discard(workload)
                wait.has_write.set()
                if not wait.unserved:
                    wait.has_all.set()

    @property
    def has_seen_leader(self) -> bool:
        """Whether any node has ever reported that it leads."""
        return self._leader is not None

    def leaders(self) -> list[str]:
        """Return the nodes whose last status said that they lead."""
        return [node for node, status in self._last_status.items() if status.role == "leader"]

    def may_have_successor(self, away: Collection[str]) -> bool:
        """Return whether another node than these leads; always True if nodes report no status."""
        return not self._last_status or any(node not in away for node in self.leaders())

    async def write_within(self, seconds: float, away: Collection[str] = ()) -> AwaitedWrites:
        """Wait until each workload has a write that is sent from now on and acknowledged, or until the time is over.

        One workload's write says nothing about another: a successor may store values long before it grants locks.
        If some nodes are `away`, their writes do not count, and another node must lead.
        """
        wait = _WriteWait(asyncio.get_running_loop().time(), {*self._workloads}, away)
        deadline_s = wait.since_s + seconds
        self._write_waits.append(wait)
        try:
            if not await _is_set_by(wait.has_write, deadline_s):
                return AwaitedWrites(served=False)

            self.served += 1
            if self.while_serving:
                await self.while_serving()
            if wait.unserved:
                await _is_set_by(wait.has_all, deadline_s)
        finally:
            self._write_waits.remove(wait)
        return AwaitedWrites(served=True, unserved=tuple(sorted(wait.unserved)))

    def is_settled(self) -> bool:
        """Return whether the cluster has recovered: all nodes respond to status polls, and one is the leader.

        Nodes that have never responded are ignored. No leader is required if the cluster has never reported one.
        """
        since_s = asyncio.get_running_loop().time() - RECENT_S
        has_leader = any(status.role == "leader" for status in self._last_status.values())
        all_respond = all(heard_s >= since_s for heard_s in self._heard_s.values())
        return all_respond and has_leader == self.has_seen_leader

    async def pause(self, seconds: float) -> None:
        """Sleep between two status polls. While a fault waits for an event, sleep only FAST_POLL_S."""
        if not self._has_waiters.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._has_waiters.wait()
            return
        await asyncio.sleep(FAST_POLL_S)

    async def wait(self, when: When) -> Moment:
        """Wait until a trigger event occurs. The caller applies the timeout.

        Statuses are asked for more often during every wait, also for a line of a log. So the history shows in which
        state the cluster was then.
        """
        waiter: asyncio.Future[Moment] = asyncio.get_running_loop().create_future()
        self._waiting[waiter] = when.moment
        self._answered[waiter] = set()
        self._has_waiters.set()
        try:
            if when.moment == LOG_LINE:
                return await self._log_line(re.compile(when.pattern))
            return await waiter
        finally:
            del self._waiting[waiter], self._answered[waiter]
            if not self._waiting:
                self._has_waiters.clear()

    async def _log_line(self, pattern: re.Pattern[str]) -> Moment:
        """Follow all logs of all nodes, and return the first new line that matches."""
        tasks = [asyncio.create_task(self._follow(name, log, pattern)) for name in self._nodes for log in self._logs]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return min((task.result() for task in done), key=lambda moment: moment.seen_s)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self, name: str, log: str, pattern: re.Pattern[str]) -> Moment:
        """Read the new lines of a log until one matches."""
        node = self._nodes[name]
        loop = asyncio.get_running_loop()
        tail = LogTail(node, log, await node.size(log))
        while True:
            await asyncio.sleep(FAST_POLL_S)
            for text in (await tail.read()).split("\n")[:-1]:
                if pattern.search(text):
                    return Moment(name, {"log": log, "line": text[:LINE_CHARS_MAX]}, loop.time())
