"""The team, as an agent sees it: the Python interface.

Every method that asks the service raises UnreachableError if that does not answer. A change may have happened then.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from math import inf
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.holds.holds import FileHold, FileHolds
from kingslayer.addons.team.leaders.elections import TeamElections, skip_epochs
from kingslayer.addons.team.leaders.leader_state import LeaderEvent, LeaderState, wish_of_vote
from kingslayer.addons.team.leaders.leaderships import SUBTREE, Leaderships
from kingslayer.addons.team.leaders.leading import AgentCandidate, Leading, require_candidate, write_notes
from kingslayer.addons.team.leases import belief
from kingslayer.addons.team.leases.keeping import LeasedKey
from kingslayer.addons.team.leases.roster import Agent, Roster
from kingslayer.addons.team.limits import LEASE_S, require_lease, require_names, require_time
from kingslayer.addons.team.service import backups, places
from kingslayer.addons.team.service.addresses import without_secret
from kingslayer.addons.team.service.backups import Backups
from kingslayer.addons.team.service.engines import FACETS, IN_MEMORY, Facets, facets_at
from kingslayer.addons.team.service.node_health import Health, Nodes
from kingslayer.addons.team.storage.calls import FacetClients, UnreachableError
from kingslayer.addons.team.storage.records import DEFAULT_PROJECT, ProjectRecords
from kingslayer.addons.team.storage.store import Store, Transaction, projects_in
from kingslayer.addons.team.storage.values import Value, Values
from kingslayer.addons.team.tasks.board import COUNT, NUMBERED, TaskBoard, TaskInfo
from kingslayer.addons.team.tasks.card_index import CardIndex
from kingslayer.addons.team.tasks.cards import PAUSE_S, TRIES, Card
from kingslayer.addons.team.tasks.claiming import Claimer
from kingslayer.addons.team.tasks.claims import ClaimedTask, ClaimKeys
from kingslayer.addons.team.tasks.conversion import convert
from kingslayer.addons.team.tasks.plans import blocked
from kingslayer.addons.team.tasks.working import TaskWorker
from kingslayer.addons.team.threads.background import Background, thread_loop
from kingslayer.api.errors import UsageError
from kingslayer.platforms.needs import require_posix

_REASON_CHARS_MAX: Final = 1000
_WAIT_POLL_S: Final = 0.5


class TeamStatus(msgspec.Struct, frozen=True):
    """What the service confirmed while it was asked, between `at_s` and now.

    Attributes:
        at_s: the time of day, in seconds since 1970.
        leaders: the state of each election that there ever was.
        agents: those that are here.
        tasks: all, the oldest first. A summary has only the claimed ones, without their payloads.
        holds: which agent holds which files.
        counts: by state, how many tasks there are.
        needs: for each set of capabilities that ready tasks need, the id of the next such task.
        health: the health of the service's nodes.
        project: its name.
    """

    at_s: float
    leaders: Sequence[LeaderState]
    agents: Sequence[Agent]
    tasks: Sequence[TaskInfo]
    holds: Sequence[FileHold]
    counts: Mapping[str, int] = {}
    needs: Mapping[str, Sequence[str]] = {}
    health: Health | None = None
    project: str = DEFAULT_PROJECT


class Team:
    """A team, with this program as one of its agents. `connect` makes it.

    Args:
        facets: the service.
        where: its address, for messages.
        now_s: a clock that goes on while the machine sleeps, in seconds. A simulated one is also the time of day.
        project, name: see `connect`.
        leads: by election, the epoch of the leader whose command this program is.
        background: where leases are renewed; by default on the caller's event loop.
        worktree, is_nested: see Roster.

    Attributes:
        me: the name of this agent.
        project: the name of the team's project.
    """

    def __init__(
        self, facets: Facets, where: str = "", now_s: Callable[[], float] = belief.now_s, *,
        project: str = DEFAULT_PROJECT, name: str = "", leads: Mapping[str, int] = {},
        background: Background | None = None, worktree: str = "", is_nested: bool = False,
    ) -> None:  # fmt: skip
        require_posix("a team")
        require_names(*filter(None, [name]))
        self.me = name or f"{socket.gethostname()[:50]}-{secrets.token_hex(3)}"
        self.project = project
        self._now_s = now_s

        self._calls = {facet: FacetClients(facets[facet], where, background) for facet in FACETS}
        leases = self._calls["leases"]
        store = self._store_of(project)
        self._nodes = Nodes(facets.get("health", ()), where, leases.background)
        records = ProjectRecords(self._calls["register"], project)
        self._records = records
        cards = CardIndex(store, time.time if now_s is belief.now_s else now_s)
        self._cards = cards

        self._elections = TeamElections(leases, records, now_s)
        self._leaderships = Leaderships(self._elections, store, leads)
        self._board = TaskBoard(self.me, cards, records, self._leaderships.fence)
        self._values = Values(self.me, store, self._leaderships.fence)
        self._roster = Roster(self.me, leases, records, now_s, worktree, is_nested=is_nested)
        self._holds = FileHolds(self.me, leases, records, now_s, self._roster.wanting)
        self._claimer = Claimer(self.me, cards, ClaimKeys(leases, store, now_s))
        self._worker = TaskWorker(self._claimer, self._roster, self._leaderships, now_s)
        self._backups = Backups(project, self._board, cards, records, self._elections, self._values)

    def _store_of(self, project: str) -> Store:
        """Return the keys of a project. The default project converts its old tasks before the first read."""
        keyspace = self._calls["keyspace"]
        if project != DEFAULT_PROJECT:
            return Store(keyspace, project)
        records = ProjectRecords(self._calls["register"])
        cards = CardIndex(Store(keyspace, project), time.time)
        return Store(keyspace, project, partial(convert, self._calls["tasks"], records, cards))

    def _backups_of(self, project: str) -> Backups:
        """Return the Backups of any project of the service, on this agent's connections."""
        if project == self.project:
            return self._backups
        records = ProjectRecords(self._calls["register"], project)
        cards = CardIndex(self._store_of(project), self._cards.time_s)
        board = TaskBoard(self.me, cards, records)
        elections = TeamElections(self._calls["leases"], records, self._now_s)
        return Backups(project, board, cards, records, elections, Values(self.me, cards.store))

    # Tasks

    async def add(
        self, payload: Any, needs: Sequence[str] = (), priority: int = 0, lease_s: float = LEASE_S, *,
        id: str = "", type: str = "", after: Sequence[str] = (), subtree: str = "",  # noqa: A002 (as in TaskInfo)
        deadline_s: float | None = None, timeout_s: float | None = None, tries: int = TRIES, pause_s: float = PAUSE_S,
        preferred: Sequence[str] = (), excluded: Sequence[str] = (), affinity: str = "",
    ) -> str:  # fmt: skip
        """Add a task, and return its id, such as T-7. Times are in seconds.

        Args:
            payload: the work: any JSON.
            needs: what an agent must be able to do to get it.
            priority: greater ones are done first.
            lease_s: if its agent is silent for this long, others can have the task.
            id: an id of your own. Adding the same task again, with the same arguments, adds nothing.
            type: a name for the kind of work, for the agent.
            after: the ids of tasks that must be completed first.
            subtree: a path such as backend/api. The leader of the nearest election at or above it gets the task.
            deadline_s: no try begins later than this long from now.
            timeout_s: a try that takes longer has failed, and its agent is told to stop.
            tries: after this many failures and silent agents, the task stays failed.
            pause_s: after the first failure. It is doubled each time.
            preferred: these agents take the task before others of its priority, and other agents after them.
            excluded: these agents never get it.
            affinity: an agent prefers the tasks whose affinity it had last.

        Raises:
            UsageError: the payload is too large, a constraint is impossible, or another task has this id.
            LeaseLostError: this agent acts for a leader that was replaced.
        """
        require_time("a deadline", deadline_s)
        needs = (*_names(needs), *([SUBTREE + subtree.strip("/")] if subtree else []))

        # The board replaces the 0 and the None by the task's number and its time of creation.
        card = Card(
            id or NUMBERED, 0, "waiting" if after else "ready", None, type, needs, priority, lease_s,
            None if deadline_s is None else self._cards.time_s() + deadline_s, timeout_s, tries, pause_s,
            _names(preferred), _names(excluded), affinity, _names(after),
        )  # fmt: skip
        if id == NUMBERED:
            raise UsageError(
                f"task ids such as {id} are reserved for the ids that kingslayer generates",
                "choose another id, or leave it out to get a generated one",
            )
        return await self._board.add(card, payload)

    async def tasks(self) -> list[TaskInfo]:
        """Return all tasks, the oldest first."""
        return await self._board.all()

    async def task(self, task: str) -> TaskInfo:
        """Return one task. Raises UsageError if there is none with this id."""
        return await self._board.one(task)

    async def edit(
        self, task: str, payload: Any = None, *, priority: int | None = None, after: Sequence[str] = (),
        drop_after: Sequence[str] = (),
    ) -> None:  # fmt: skip
        """Change a task that is neither claimed nor completed.

        Args:
            task: its id.
            payload, priority: the new ones. None keeps the old one.
            after, drop_after: the ids of further tasks that it waits for, and of those that it waits for no longer.

        Raises:
            UsageError: there is no such task, it is claimed or completed, or it would wait for itself.
            LeaseLostError: this agent acts for a leader that was replaced.
        """
        await self._board.edit(task, payload, priority, _names(after), _names(drop_after))

    async def complete(self, task: str, result: Any = None) -> None:
        """Mark a task as completed without claiming it. An agent that works on it stops.

        Raises:
            UsageError: there is no such task, or it is completed already.
            LeaseLostError: this agent acts for a leader that was replaced.
        """
        await self._board.complete(task, result)

    async def wait(self) -> list[TaskInfo]:
        """Wait until no task is claimed, ready, or can become ready. Return all tasks as they are then.

        The plan is finished if none of them is failed or waiting. Otherwise it is stuck.
        """
        while True:
            await self._claimer.queue()  # this applies deadlines
            counts, _ = await self._board.busy()
            if not counts["ready"] and not counts["claimed"]:
                tasks = await self.tasks()  # not read at one moment, so they must agree with the counts around them
                is_consistent = counts == Counter(task.state for task in tasks) == (await self._board.busy())[0]
                if is_consistent and len(blocked(tasks)) == counts["waiting"]:
                    return tasks
            await asyncio.sleep(_WAIT_POLL_S)

    async def cancel(self, task: str) -> None:
        """End a task without a result. An agent that works on it stops.

        Raises:
            UsageError: there is no such task, or it has ended.
            LeaseLostError: this agent acts for a leader that was replaced.
        """
        await self._board.cancel(task)

    async def retry(self, task: str) -> None:
        """Let agents try a task again. An agent that works on it stops first.

        Raises:
            UsageError: there is no such task, or it is waiting, ready or completed.
            LeaseLostError: this agent acts for a leader that was replaced.
        """
        await self._board.retry(task)

    async def prune(self, older_than_s: float = 0.0, *, failed: bool = False) -> list[str]:
        """Remove completed and cancelled tasks, and return their ids. A task that an unfinished one names stays.

        Args:
            older_than_s: only those that ended at least this many seconds ago.
            failed: also failed ones.
        """
        require_time("an age", older_than_s)
        return await self._board.prune(older_than_s, ["completed", "cancelled", *(["failed"] if failed else [])])

    def work(
        self, can: Sequence[str] = (), *, wait: bool = False, steal_s: float = inf
    ) -> AsyncGenerator[ClaimedTask, None]:
        """Claim one task after the other, and yield each. It is kept while the body of the loop works, or blocks.

        Do each task in `async with task:`. At the end of that block the task is completed, with the `result` that the
        block has set. An exception fails the task, and a cancellation gives it back.

        Without that block, asking for the next task completes the last one, and `break` gives it back. An exception
        fails it, but only where the interpreter shows that the exception has left the loop.

        Args:
            can: what this agent can do.
            wait: for new tasks, and up to an hour for a service that has answered before. Otherwise the loop ends when
                no task for this agent is ready or paused.
            steal_s: if no task is free, take one over from an agent that has had it for this long, in seconds.
        """
        return self._worker.work(_names(can), wait=wait, steal_s=steal_s)

    async def claim(self, task: str = "", can: Sequence[str] = (), for_s: float | None = None) -> ClaimedTask | None:
        """Claim this task, or else the next one; return None if there is no next one.

        Args:
            task: an id.
            can: what this agent can do.
            for_s: keep the claim for this many seconds, even if this program ends; see `resume`. Without it, the claim
                is renewed until the task ends or the team is closed.

        Raises:
            NotFreeError: this agent cannot have the named task now.
        """
        return await self._worker.claim(task, _names(can), for_s)

    async def steal(
        self, agent: str = "", can: Sequence[str] = (), after_s: float = 0.0, for_s: float | None = None
    ) -> ClaimedTask | None:
        """Take over the oldest task of a busy agent, as soon as that has stopped. Return None if there is none.

        Args:
            agent: its name. Without one, any agent will do, but no task that was stolen before.
            can, for_s: see `claim`.
            after_s: only a task that the agent has had for this many seconds.
        """
        return await self._worker.steal(agent, _names(can), after_s, for_s)

    async def resume(self, task: str) -> ClaimedTask:
        """Return a task that an agent of this name has claimed with `for_s`. Raises NotFreeError if it has not."""
        return await self._claimer.resume(task)

    # Elections

    def lead(
        self, name: str, lease_s: float = LEASE_S, can: Sequence[str] = (), load_max: float = inf
    ) -> AbstractAsyncContextManager[Leading]:
        """Wait until this agent leads an election, and lead while the body works.

        If nobody leads, the best candidate is elected: one that can do what is needed, on a machine that is not busy.

        The body is cancelled before another agent can lead. A body that blocks the event loop cannot be cancelled: it
        must ask `is_leader()` before each step that only a leader may do.

        Args:
            name: the name of the election.
            lease_s: if the leader is silent for this long, in seconds, it stops. Another agent leads one lease later.
            can: what this agent can do; see `elect`.
            load_max: while its load is above this, the agent makes way for a less busy candidate. Without
                `report_load`, that is its machine's load, where 1.0 means that all cores are busy.

        Raises:
            LeaseLostError: the body was cancelled, because this agent may not lead any more.
            SteppedDownError: the body was cancelled, because there is a better candidate.
        """
        candidate = AgentCandidate(name, self._elections, self._roster, self._board, self._leaderships, self._now_s)
        return candidate.lead(lease_s, _names(can), load_max)

    async def report_load(self, load: float | None) -> None:
        """Say how busy this agent is, in place of its machine's load average. None takes the report back.

        It counts for the `lead` of this object. A command under `kingslayer team lead` uses `--load-file` instead.
        Use one scale for all candidates, on which 1.0 means fully busy. See `load_max` of `lead`.

        Raises:
            UsageError: the load is not a number of 0 or more.
        """
        if load is not None and not (isinstance(load, int | float) and 0 <= load < inf):
            raise UsageError(f"the load {load!r} is not valid", "give a number of 0 or more, such as 0.8")
        self._roster.report_load(None if load is None else float(load))

    async def leader(self, name: str) -> LeaderState:
        """Return the state of an election. If its `agent` is None, nobody leads."""
        return await self._elections.look(name)

    def leader_events(self, name: str) -> AsyncIterator[LeaderEvent]:
        """Yield who leads an election now, if anybody does, and then each change, in order."""
        return self._elections.watch(name)

    async def elect(self, name: str, reason: str, needs: Sequence[str] = (), to: str = "") -> None:
        """Ask for the best leader. If there is a better one, the present leader stops its work and makes way.

        Args:
            name: the name of the election.
            reason: why. The history of the election has it.
            needs: what the leader should be able to do, from now on.
            to: the candidate that is to lead, whoever is best.

        Raises:
            UsageError: there was no such election, or there is no such candidate.
        """
        wish = reason[:_REASON_CHARS_MAX] or "somebody asked for an election"
        needs = _names(needs)
        await self._leaderships.fence(Transaction(self._cards.store))
        if to:
            await require_candidate(self._roster, name, to)
        await self._elections.wish(name, lambda now: replace(now, wish=wish, needs=tuple(needs), successor=to))

    async def vote(self, name: str, candidate: str) -> None:
        """Vote for a candidate. A vote stands until this agent has gone or casts another one; "" takes it back.

        Of the candidates that can do what is needed, the one with the most votes leads.

        Raises:
            UsageError: there was no such election, or there is no such candidate.
        """
        if candidate:
            await require_candidate(self._roster, name, candidate)
            await self._roster.arrive()
        wish = wish_of_vote(self.me, candidate)
        await self._elections.wish(name, lambda now: replace(now.voted(self.me, candidate), wish=wish))

    async def note(self, name: str, epoch: int, text: str) -> None:
        """Leave notes for the next leader on behalf of the leader of an epoch; see Leading.note."""
        await write_notes(self._elections, name, epoch, text)

    # Files

    def hold(
        self, pattern: str | Sequence[str], lease_s: float = LEASE_S, *, wait_s: float = inf, pid: int = 0,
        reentrant: bool = False,
    ) -> AbstractAsyncContextManager[LeasedKey]:  # fmt: skip
        """Wait until no other agent holds any of these files, and hold them while the body works.

        This keeps out only those who ask, too. The body is cancelled before another agent can hold the files.

        Args:
            pattern: paths from the root of the repository, such as "src/{auth,db}/**"; or several such patterns.
            lease_s: if the holder is silent for this long, in seconds, it stops. Others get the files one lease later.
            wait_s: how long to wait, in seconds; 0 only tries.
            pid: the git hook lets this process and those below it commit the files. By default it is this program.
            reentrant: this agent's other holds do not keep it out, nor do the holds whose command this program is.

        Raises:
            HeldError: another agent still holds one of the files after `wait_s`.
            LeaseLostError: the body was cancelled, because another agent may hold the files soon.
            UsageError: this is not a valid path, or the hold would wait for itself.
        """
        require_lease(lease_s)
        self._roster.appear(lease_s=lease_s)
        patterns = [pattern] if isinstance(pattern, str) else [*pattern]
        around = os.environ.get(places.HOLDS, "").split()
        return self._holds.hold(patterns, lease_s, wait_s, around, pid, reentrant=reentrant)

    async def held_files(self) -> list[FileHold]:
        """Return which agent holds which files."""
        return [*(await self._holds.present()).values()]

    # Agreed values

    async def propose(self, key: str, value: Any, *, first: bool = False) -> Any:
        """Let all agents agree on a value, which is any small JSON, and return the agreed one.

        With `first`, a value that the key has already stays: of several proposals, the first one wins.
        """
        return await self._values.propose(key, value, first=first)

    async def get(self, key: str, default: Any = None) -> Any:
        """Return the agreed value of a key; `default` if there is none."""
        found = await self._values.get(key)
        return default if found is None else found.value

    def watch(self, prefix: str = "") -> AsyncIterator[Value]:
        """Yield the present values of the keys with a prefix, and then every change, once and in order."""
        return self._values.watch(prefix)

    # The whole team

    def appear(self, can: Sequence[str] = ()) -> None:
        """List this agent among those that are here, before it has claimed or held anything."""
        self._roster.appear(_names(can))

    async def agents(self) -> list[Agent]:
        """Return the agents that are here."""
        return (await self._roster.look())[0]

    async def projects(self) -> dict[str, Mapping[str, int]]:
        """Return the projects of the service that have data, each with its number of tasks in each state."""
        names = {*await projects_in(self._calls["keyspace"])}
        default_project = self._backups_of(DEFAULT_PROJECT)  # it may have records, and no key yet
        if await default_project.records.read(COUNT, int) or await default_project.elections.all():
            names.add(DEFAULT_PROJECT)
        return {name: (await self._backups_of(name).board.busy())[0] for name in sorted(names)}

    async def summary(self) -> TeamStatus:
        """Return the status with only the claimed tasks. Its cost does not grow with the number of tasks."""
        at_s = time.time()
        agents, _ = await self._roster.look()
        queue = await self._claimer.queue()
        counts, claimed = await self._board.busy()

        # In reverse order, the first ticket of each set of needs overwrites the later ones.
        next_task_by_needs = {ticket.needs: ticket.id for ticket, _ in reversed(queue.ready) if ticket.needs}
        needs = {task: needs for needs, task in reversed(next_task_by_needs.items())}

        leaders = await self._elections.all()
        holds = await self.held_files()
        health = None
        with suppress(UnreachableError):  # a user of etcd may not be allowed to see it
            health = await self.health()
        return TeamStatus(at_s, leaders, agents, claimed, holds, counts, needs, health, self.project)

    async def status(self) -> TeamStatus:
        """Return who leads, who is here, and all tasks."""
        summary = await self.summary()
        tasks = await self.tasks()
        return replace(summary, tasks=tasks, counts=Counter(task.state for task in tasks))

    async def health(self) -> Health:
        """Return which nodes of the service are up. This works without a majority."""
        return await self._nodes.health()

    async def remove_node(self, node: str) -> None:
        """Remove a node of a coordinator for good, by its id. Raises UsageError if that would leave no majority."""
        await self._nodes.remove(node)

    async def export(self, *, all_projects: bool = False) -> bytes:
        """Return a backup of the tasks, elections and values. Agents can go on working meanwhile."""
        if not all_projects:
            return await self._backups.export()
        names = [*await self.projects()] or [DEFAULT_PROJECT]
        return b"".join([await self._backups_of(name).export(len(names)) for name in names])

    async def restore(self, backup: bytes, name: str = "the backup", *, only: str = "") -> int:
        """Fill this team, which has no tasks, from what `export` returned. Return the number of tasks.

        A backup of all projects fills the projects that it names, or `only` that one. Claimed tasks become ready, and
        further epochs are greater than all earlier ones.
        """
        return await backups.restore(backup, name, self._backups_of, self.project, only)

    async def skip_epochs(self) -> None:
        """Say that the whole service went back to a snapshot. Further epochs are greater than all that it forgot."""
        await skip_epochs(self._records.of_service())

    async def close(self, error: BaseException | None = None) -> None:
        """Leave the team. Tasks that this agent still has are given back.

        Args:
            error: the exception that ended the work; the tasks have failed with it.
        """
        try:
            await self._worker.close(error)
        finally:
            await self._roster.leave()
            await self._nodes.close()
            for calls in self._calls.values():
                await calls.close()


def _names(names: Collection[str]) -> tuple[str, ...]:
    """Return names without repeats. One text is one name, not a list of letters."""
    found = (names,) if isinstance(names, str) else tuple(dict.fromkeys(names))
    require_names(*found)
    return found


@asynccontextmanager
async def connect(on: str = "", *, project: str = "", name: str = "") -> AsyncIterator[Team]:
    """Join a team.

    Args:
        on: the address of its service. By default, the variable KINGSLAYER_TEAM names it, or else `kingslayer team
            init`; or it is the one that was last started in this repository, or else on this machine.
        project: the team on that service. By default, the variable KINGSLAYER_PROJECT names it, or else `init`.
        name: the name of this agent. By default it is in the variable KINGSLAYER_NAME, or else random.

    Raises:
        UsageError: there is no such service.
    """
    place = places.find(on, project)
    name = name or os.environ.get(places.NAME, "")
    is_nested = name == os.environ.get(places.AGENT)
    make = partial(Team, project=place.project, name=name, worktree=places.worktree(), is_nested=is_nested)
    if place.address == IN_MEMORY:
        team = make(await facets_at(IN_MEMORY))
    else:
        facets = await facets_at(place.address)
        where = without_secret(place.address)
        team = make(facets, where, leads=place.leaderships(), background=Background(thread_loop()))
    try:
        yield team
    except BaseException as error:
        await team.close(error)
        raise
    await team.close()


__all__ = ["Team", "TeamStatus", "connect"]
