"""Elections, as the service stores them.

Each election has a record, which names a key. While this key exists, its owner leads. A key that is gone never comes
back. So whoever finds it gone waits until its owner cannot believe in it any more, and then puts a key of its own into
the record, with the next epoch. If two try that at once, the compare-and-set of the record lets one succeed. A leader
that has stopped says goodbye: it takes its key out of the record, and then nobody waits.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable
from math import inf
from typing import Final

import msgspec

from kingslayer.addons.team.leaders.leader_state import LeaderEvent, LeaderState, Term
from kingslayer.addons.team.leases.belief import machine
from kingslayer.addons.team.leases.keeping import LeasedKey, LeaseLostError
from kingslayer.addons.team.limits import LEASE_S
from kingslayer.addons.team.storage.calls import FacetClients, UnreachableError
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.api.errors import OpError, UsageError

POLL_S: Final = 0.5
_NAMES: Final = "elections"
"""The record with the names of all elections."""
_EPOCH_MIN: Final = "epoch-min"
"""The record with the least epoch of any further leader."""

Change = Callable[[LeaderState], LeaderState]


class TeamElections:
    """All elections, as anybody can see them.

    Args:
        leases: calls of the facet "leases".
        records: the team's records.
        now_s: the clock; see belief.now_s.
    """

    def __init__(
        self,
        leases: FacetClients,
        records: ProjectRecords,
        now_s: Callable[[], float],
        *,
        machine: Callable[[], str] = machine,
    ) -> None:
        self._machine = machine
        self._leases = leases
        self._records = records
        self._now_s = now_s
        self._epochs: dict[str, int] = {}  # the greatest that this agent has seen; a restore may have forgotten them

    async def all(self) -> list[LeaderState]:
        """Return the state of each election."""
        return [await self.look(name) for name in await self._records.read(_NAMES, list[str]) or ()]

    async def look(self, name: str) -> LeaderState:
        """Return the state of an election. If its agent is None, nobody leads."""
        state = await self.stored(name)
        is_led = state.key and await self._leases.read("read", state.key) is not None
        return state if is_led else state.without_leader()

    async def stored(self, name: str) -> LeaderState:
        """Return the record of an election. It names the last leader until that one says goodbye or is replaced."""
        state = await self._records.read(_record(name), LeaderState) or LeaderState(name)
        self._epochs[name] = max(self._epochs.get(name, 0), state.epoch)
        return state

    async def is_free(self, state: LeaderState) -> bool:
        """Return whether no agent can believe that it leads, in a state that `look` has returned.

        After a leader's key has vanished, each machine waits for one lease. The record stores when that wait ends, so
        a candidate that restarts loses no time.
        """
        if state.agent or not state.key:
            return not state.key  # a leader that resigns removes its key from the record
        now_s = self._now_s()
        this_machine = self._machine()

        def with_wait_end(stored: LeaderState | None) -> LeaderState:
            stored = stored or LeaderState(state.name)
            free_s = {this_machine: now_s + (stored.lease_s or LEASE_S), **stored.free_s}
            return msgspec.structs.replace(stored, free_s=free_s) if stored.key == state.key else stored

        if this_machine not in state.free_s:
            await self._records.update(_record(state.name), LeaderState, with_wait_end)
        return now_s >= state.free_s.get(this_machine, inf)

    async def watch(self, name: str) -> AsyncIterator[LeaderEvent]:
        """Yield who leads now, and then each change; see Team.leader_events."""
        state = await self.look(name)
        last_term = state.terms[-1] if state.terms else None
        seen_epoch = state.epoch
        open_term = None
        if state.agent:
            last_term = Term(state.epoch, state.agent, state.since_s or 0.0)
            open_term = last_term
            yield LeaderEvent("elected", last_term.leader, last_term.epoch, last_term.at_s)

        while True:
            await asyncio.sleep(POLL_S)
            state = await self.look(name)
            for term in (term for term in state.terms if term.epoch > seen_epoch):
                if open_term:
                    yield LeaderEvent("resigned", open_term.leader, open_term.epoch, term.at_s)
                is_new_leader = last_term is not None and last_term.leader != term.leader
                yield LeaderEvent("changed" if is_new_leader else "elected", term.leader, term.epoch, term.at_s)
                last_term = term
                open_term = term
                seen_epoch = term.epoch
            if open_term and state.agent is None:
                yield LeaderEvent("resigned", open_term.leader, open_term.epoch, time.time())
                open_term = None

    async def enter(self, name: str) -> None:
        """Add the name of an election to the list, unless it is there."""
        await self._records.update(_NAMES, list[str], lambda old: sorted({*(old or ()), name}))

    async def wish(self, name: str, change: Change) -> None:
        """Apply a change that any agent may make, such as a vote or a request for another leader.

        Raises:
            UsageError: there was no such election.
        """

        def wishing(stored: LeaderState | None) -> LeaderState:
            if stored is None:
                raise UsageError(
                    f"the election {name!r} has never had a leader", "`kingslayer team` lists all elections"
                )
            return change(stored)

        await self._records.update(_record(name), LeaderState, wishing)

    async def restore(self, state: LeaderState) -> None:
        """Add an election of a backup, without its leader. One that exists stays as it is."""
        await self.enter(state.name)
        vacant = msgspec.structs.replace(state.without_leader(), key="")
        await self._records.update(_record(state.name), LeaderState, lambda stored: stored or vacant)

    async def change(self, name: str, epoch: int, change: Change) -> LeaderState:
        """Change the state on behalf of the leader of an epoch.

        Raises:
            LeaseLostError: there was another leader since.
        """

        def fenced(stored: LeaderState | None) -> LeaderState:
            if stored is None or stored.epoch != epoch:
                raise replaced(stored or LeaderState(name), epoch)
            return change(stored)

        return await self._records.update(_record(name), LeaderState, fenced)

    async def take(self, name: str, me: str, lease_s: float, before: int) -> tuple[LeaderState, LeasedKey] | None:
        """Try to lead after the leader of an epoch.

        Args:
            name: the name of the election.
            me: the candidate.
            lease_s: the time to live of the leadership.
            before: the epoch of a state that `is_free`.

        Returns:
            The new state, and the key that exists as long as the leadership; None if another candidate was elected.

        Raises:
            OpError, UnreachableError: nobody knows whether this candidate leads. Soon it certainly does not.
        """
        key = LeasedKey(self._leases, f"team/leader/{name}/{secrets.token_hex(8)}", lease_s, self._now_s)
        at_s = time.time()
        stored_minimums = await asyncio.gather(
            *(records.read(_EPOCH_MIN, int) for records in (self._records, self._records.of_service()))
        )
        epoch_min = max(*(epoch or 0 for epoch in stored_minimums), self._epochs.get(name, 0) + 1)

        def taking(stored: LeaderState | None) -> LeaderState:
            stored = stored or LeaderState(name)
            return stored.taken(me, key.name, lease_s, at_s, epoch_min) if stored.epoch == before else stored

        try:
            await key.create(me)
            state = await self._records.update(_record(name), LeaderState, taking)
            if state.key == key.name and await key.begin():  # nobody replaces a key that exists
                return state, key
        except (OpError, UnreachableError):
            await self.resign(name, key)
            raise
        await self.resign(name, key)
        return None

    async def resign(self, name: str, key: LeasedKey) -> bool:
        """Give up the leadership, after all its work has stopped. Return whether the service has confirmed that."""

        def vacated(stored: LeaderState | None) -> LeaderState:
            stored = stored or LeaderState(name)
            return msgspec.structs.replace(stored.without_leader(), key="") if stored.key == key.name else stored

        return await key.say_goodbye(lambda: self._records.update(_record(name), LeaderState, vacated))


def replaced(state: LeaderState, epoch: int) -> LeaseLostError:
    """Return the error for a leader of an earlier epoch."""
    what = f"{state.agent or 'another agent'} has led {state.name} since epoch {state.epoch}"
    return LeaseLostError(
        f"{what}, so the leadership of epoch {epoch} is over",
        "to stand for election again, restart the replaced leader",
    )


async def skip_epochs(records: ProjectRecords) -> None:
    """Let further epochs be greater than all that a restore has forgotten: at least the seconds since 1970."""
    least = int(time.time())
    await records.update(_EPOCH_MIN, int, lambda old: max(old or 0, least))


def _record(name: str) -> str:
    return f"leader/{name}"
