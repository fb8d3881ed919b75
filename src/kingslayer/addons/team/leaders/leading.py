"""One leader at a time: an agent is elected, renews its lease, and stops before another one can lead."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final

import msgspec

from kingslayer.addons.team.leaders.elections import POLL_S, TeamElections
from kingslayer.addons.team.leaders.leader_state import NOTES_CHARS_MAX, LeadershipEvent, LeaderState, best
from kingslayer.addons.team.leaders.leaderships import Leaderships
from kingslayer.addons.team.leases.keeping import LeasedKey, LeaseLostError
from kingslayer.addons.team.leases.roster import Agent, Roster
from kingslayer.addons.team.limits import require_lease, require_names
from kingslayer.addons.team.storage.calls import LOG, UnreachableError
from kingslayer.addons.team.tasks.board import TaskBoard
from kingslayer.addons.team.tasks.cleaning import clean_up
from kingslayer.api.errors import HarnessError, OpError, UsageError

PATIENCE_S: Final = 2.0
"""How long the best candidate may take to lead. After that, any candidate can."""
ATTEND_S: Final = 3.0
"""A leader checks at least this often whether somebody has asked for another leader."""


class SteppedDownError(HarnessError):
    """This agent made way for a better leader, and its work was stopped."""

    exit_code = 4


class Leading:
    """The leadership of this agent.

    Attributes:
        epoch: greater than that of every earlier leader. Send it along with what you write, and let the receiver refuse
            smaller ones: a machine that stood still may send its last request when another one leads already.
        notes: what the last leader left for this one.
        key: exists as long as the leadership.
    """

    def __init__(self, state: LeaderState, key: LeasedKey, elections: TeamElections, roster: Roster) -> None:
        self._roster = roster
        self.epoch = state.epoch
        self.notes = state.notes
        self.key = key
        self._name = state.name
        self._elections = elections

    def is_leader(self) -> bool:
        """Return whether this agent leads. It never says yes if another one might."""
        return self.key.is_held()

    async def hand_over(self, agent: str) -> None:
        """Make way for a named candidate. The body of `lead` is then cancelled with SteppedDownError.

        Raises:
            UsageError: there is no such candidate.
            LeaseLostError: another agent was elected.
        """
        await require_candidate(self._roster, self._name, agent)
        wish = f"{self._roster.me.name} hands over"
        await self._elections.change(
            self._name, self.epoch, lambda now: msgspec.structs.replace(now, wish=wish, successor=agent)
        )

    async def tell(self, text: str) -> None:
        """Write down what happened, for people.

        Raises:
            LeaseLostError: another agent was elected.
            UnreachableError: the service does not answer.
        """
        event = LeadershipEvent(time.time(), self.epoch, text)
        await self._elections.change(self._name, self.epoch, lambda now: now.after(event))

    async def note(self, text: str) -> None:
        """Leave notes for the next leader, such as active tasks and open questions. They replace the last ones.

        Raises:
            LeaseLostError: another agent was elected. Its notes stay as they are.
            UsageError: they are too long.
            UnreachableError: the service does not answer.
        """
        await write_notes(self._elections, self._name, self.epoch, text)


async def require_candidate(roster: Roster, name: str, agent: str) -> None:
    """Check that an agent is a candidate of an election.

    Raises:
        UsageError: the agent is not a candidate.
    """
    present, _ = await roster.look()
    candidates = [agent.name for agent in present if name in agent.stands]
    if agent not in candidates:
        raise UsageError(
            f"{agent!r} is not a candidate in the election {name!r}",
            f"the current candidates are: {', '.join(candidates) or 'none'}",
        )


async def write_notes(elections: TeamElections, name: str, epoch: int, text: str) -> None:
    """Store the notes of the leader of an epoch; see Leading.note."""
    if len(text) > NOTES_CHARS_MAX:
        raise UsageError(
            f"a leader's notes are limited to {NOTES_CHARS_MAX:,} characters",
            "put the text into a file, and refer to that file",
        )
    await elections.change(name, epoch, lambda now: msgspec.structs.replace(now, notes=text))


class AgentCandidate:
    """This agent as a candidate of an election.

    Args:
        name: the name of the election.
        now_s: the clock; see belief.now_s.
    """

    def __init__(
        self,
        name: str,
        elections: TeamElections,
        roster: Roster,
        board: TaskBoard,
        leaderships: Leaderships,
        now_s: Callable[[], float],
    ) -> None:
        self._name = name
        self._elections = elections
        self._roster = roster
        self._board = board
        self._leaderships = leaderships
        self._now_s = now_s
        self._me = roster.me.name

    @asynccontextmanager
    async def lead(self, lease_s: float, can: Sequence[str], load_max: float) -> AsyncIterator[Leading]:
        """Wait until this agent leads; see Team.lead."""
        require_lease(lease_s)
        require_names(self._name)
        self._roster.appear(can, [self._name], lease_s)
        try:
            await self._elections.enter(self._name)
            state = await self._elections.look(self._name)
            async with AsyncExitStack() as stack:
                leadership = None
                while leadership is None:
                    state, key = await self._win(state, lease_s)
                    try:
                        leadership = await stack.enter_async_context(self._leading(state, key, load_max))
                    except (LeaseLostError, UnreachableError) as error:  # no work has begun yet
                        LOG.warning("%s. Still waiting to lead %s", error.message, self._name)
                yield leadership
        finally:
            self._roster.withdraw(self._name)

    @asynccontextmanager
    async def _leading(self, state: LeaderState, key: LeasedKey, load_max: float) -> AsyncIterator[Leading]:
        """Keep a won leadership while the body runs, and resign afterwards."""
        attending = asyncio.create_task(self._attend(state.epoch, key, load_max))
        lost = f"{self._me} stopped, because it may no longer be the leader of {self._name!r}"
        try:
            error = LeaseLostError(lost, "`kingslayer team` shows who leads now")
            async with key.kept(error), self._leaderships.leading(self._name, state.epoch):
                yield Leading(state, key, self._elections, self._roster)
        finally:
            attending.cancel()
            await self._elections.resign(self._name, key)  # the work has ended, so another agent can begin at once

    async def _win(self, state: LeaderState, lease_s: float) -> tuple[LeaderState, LeasedKey]:
        """Wait until this agent leads, even if the service is unreachable. `state` is the election as last read."""
        logged_leader = None
        vacant_since_s = self._now_s()
        is_cut_off = False
        while True:
            with suppress(OpError, UnreachableError):
                if await self._elections.is_free(state):
                    is_open_to_all = self._now_s() - vacant_since_s > PATIENCE_S
                    if is_open_to_all or await self._is_best(state):
                        won = await self._elections.take(self._name, self._me, lease_s, state.epoch)
                        if won is not None:
                            return won
                else:
                    vacant_since_s = self._now_s()
                    if (state.epoch, state.agent) != logged_leader and state.agent != self._me:
                        logged_leader = state.epoch, state.agent
                        if state.agent:
                            LOG.info("%s leads %s at epoch %d. Waiting", state.agent, self._name, state.epoch)
                        else:
                            LOG.info("The leader of %s is gone. Waiting for its lease to expire", self._name)
            await asyncio.sleep(POLL_S)
            try:
                state = await self._elections.look(self._name)
                is_cut_off = False
            except UnreachableError as error:  # it may be away for hours, and this agent still wants to lead
                if not is_cut_off:
                    LOG.warning("%s. Still waiting to lead %s", error.message, self._name)
                is_cut_off = True

    async def _is_best(self, state: LeaderState) -> bool:
        present, _ = await self._roster.look()
        return self._best(state, present) == self._me

    def _best(self, state: LeaderState, present: Sequence[Agent], *, for_relief: bool = False) -> str | None:
        """Return the best candidate.

        With `for_relief`, the aim is a lower load. So this agent wins over a better one that has the same load average.
        """
        me = self._roster.me
        if state.agent == self._me:  # a leader does not make way for one that is only as good
            me = msgspec.structs.replace(me, since_s=0.0)

        candidates = [me]
        sharing_load = set()
        for agent in present:
            if self._name not in agent.stands or agent.name == self._me:
                continue
            if agent.host == me.host and not (agent.reports_load or me.reports_load):
                # Both measure the same load average, and the other agent's value is only older.
                sharing_load.add(agent.name)
                candidates.append(msgspec.structs.replace(agent, load=me.load))
            else:
                candidates.append(agent)

        votes = state.without_voters(state.absent_voters(present)).votes
        winner = best(candidates, state.needs, votes, state.successor)
        return self._me if for_relief and winner in sharing_load else winner

    async def _attend(self, epoch: int, key: LeasedKey, load_max: float) -> None:
        """Periodically clean up after dead agents and look for a better leader, until this leader has to stop."""
        while True:
            await asyncio.sleep(min(key.stop_s, ATTEND_S))
            try:
                await self._clean_up(epoch)
                await self._make_way(epoch, load_max)
            except UnreachableError:
                continue
            except (LeaseLostError, SteppedDownError) as reason:
                return key.stop(reason)

    async def _clean_up(self, epoch: int) -> None:
        """Write down which agents are gone, and which of their tasks are free again."""
        async for text in clean_up(self._roster, self._board):
            event = LeadershipEvent(time.time(), epoch, text)
            await self._elections.change(self._name, epoch, lambda now, event=event: now.after(event))  # type: ignore[misc]

    async def _make_way(self, epoch: int, load_max: float) -> None:
        """Find out whether there is a better leader, if somebody asked for one or this agent is too busy.

        Raises:
            SteppedDownError: there is.
        """
        state = await self._elections.change(self._name, epoch, lambda now: now)  # a read that checks the epoch
        me = self._roster.me
        is_too_busy = me.load > load_max
        if not (state.wish or state.votes or is_too_busy):
            return

        present, _ = await self._roster.look()
        if absent := state.absent_voters(present):  # or the vote would count again for a later agent of that name
            await self._elections.change(self._name, epoch, lambda now: now.without_voters(absent))
            state = state.without_voters(absent)

        if state.wish:
            reason = state.wish
        elif is_too_busy:
            reason = "it is too busy" if me.reports_load else "its machine is too busy"
        else:
            return

        better = self._best(state, present, for_relief=not state.wish)
        steps_down = better != self._me
        what = f"{self._me} {f'makes way for {better}' if steps_down else 'goes on leading'}: {reason}"
        event = LeadershipEvent(time.time(), epoch, what)

        def answered(now: LeaderState) -> LeaderState:
            """Record the decision. Clear the wish only if this agent goes on leading and no new wish has come."""
            if better and not now.wish and steps_down:
                # This agent's load falls when its work stops, so it could be elected again.
                return msgspec.structs.replace(now.after(event), successor=better)
            is_open = steps_down or (now.wish, now.votes, now.needs) != (state.wish, state.votes, state.needs)
            return now.after(event) if is_open else msgspec.structs.replace(now.after(event), wish="", successor="")

        if steps_down or state.wish:
            await self._elections.change(self._name, epoch, answered)
        if steps_down:
            raise SteppedDownError(what)
