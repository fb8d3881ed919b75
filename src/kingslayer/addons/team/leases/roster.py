"""Which agents are here. Each has a key that is removed when the agent is silent for too long."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import msgspec

from kingslayer.addons.team.leases.belief import host
from kingslayer.addons.team.leases.keeping import RENEWALS, LeasedKey
from kingslayer.addons.team.limits import LEASE_S
from kingslayer.addons.team.storage.calls import FacetClients, UnreachableError
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.addons.team.storage.versions import UnreadableError, decode, encode
from kingslayer.addons.team.threads.background import BackgroundJob
from kingslayer.api.errors import OpError
from kingslayer.platforms import load_average

LEAVE_S: Final = 1.0
ARRIVAL_POLL_S: Final = 0.05
LOAD_STEP: Final = 0.5
"""An agent tells its load again when it has changed by this much. etcd keeps every write, so a heartbeat is none."""
_AGENTS: Final = "agents"
"""The record with the names of all agents that have not left. Some may have died."""


class Agent(msgspec.Struct, frozen=True, omit_defaults=True):
    """An agent that is here.

    Attributes:
        since_s: when it came, by the time of day on its machine, in seconds since 1970.
        heard_s: it was last heard of at this time or later.
        can: its capabilities.
        stands: the elections in which it is a candidate.
        load: how busy it is. Unless it reports that, this is its machine's load: 1.0 means that all cores are busy.
        lease_s: if it is silent for this long, it is gone.
        host: its machine; see belief.host.
        worktree: the root of the git worktree in which it runs.
        wants: the patterns of files that it waits to hold.
        reports_load: whether `load` is its own report.
    """

    name: str
    since_s: float
    heard_s: float = 0.0
    can: tuple[str, ...] = ()
    stands: tuple[str, ...] = ()
    load: float = 0.0
    lease_s: float = LEASE_S
    host: str = ""
    worktree: str = ""
    wants: tuple[str, ...] = ()
    reports_load: bool = False


class Roster:
    """All agents.

    Args:
        me: the name of this agent.
        leases: calls of the facet "leases".
        records: the team's records.
        now_s: the clock; see belief.now_s.
        worktree: see Agent.
        is_nested: this process runs in the command of the agent `me`. It gets an entry of its own beside that one's.
    """

    def __init__(
        self, me: str, leases: FacetClients, records: ProjectRecords, now_s: Callable[[], float], worktree: str = "", *,
        is_nested: bool = False,
    ) -> None:  # fmt: skip
        self._me = Agent(me, time.time(), host=host(), worktree=worktree)
        self._entry = f"{me}\t{secrets.token_hex(4)}" if is_nested else me  # no name has a tab
        self._leases = leases
        self._records = records
        self._now_s = now_s
        self._changed = asyncio.Event()
        self._staying: BackgroundJob | None = None

    @property
    def me(self) -> Agent:
        """This agent's entry, with the current time and load."""
        load = self._me.load if self._me.reports_load else round(load_average() / (os.cpu_count() or 1), 2)
        return msgspec.structs.replace(self._me, heard_s=time.time(), load=load)

    def appear(self, can: Sequence[str] = (), stands: Sequence[str] = (), lease_s: float = LEASE_S) -> None:
        """Add this agent to the roster until it leaves. Later calls add capabilities and elections.

        Args:
            can: its capabilities.
            stands: the elections in which it is a candidate.
            lease_s: if it is silent for this long, in seconds, it is gone. Of several calls, the shortest time counts.
        """
        before = self._me
        can, stands = (tuple(sorted({*old, *new})) for old, new in ((before.can, can), (before.stands, stands)))
        self._me = msgspec.structs.replace(before, can=can, stands=stands, lease_s=min(before.lease_s, lease_s))
        if self._staying is None:
            self._staying = BackgroundJob(self._leases.background, self._stay)
        elif self._me != before:
            self._leases.background.call(self._changed.set)

    async def arrive(self) -> None:
        """Wait until the others see this agent. If another process keeps an entry of this name, that one stays.

        Raises:
            UnreachableError: the service does not answer.
        """
        end_s = self._now_s() + self._me.lease_s
        while self._now_s() < end_s:
            present, _ = await self.look()
            if any(agent.name == self._me.name for agent in present):
                return
            self.appear()
            await asyncio.sleep(ARRIVAL_POLL_S)

    def report_load(self, load: float | None) -> None:
        """Tell the others this load in place of the machine's; with None, the machine's again."""
        before = self._me
        self._me = msgspec.structs.replace(before, load=load or 0.0, reports_load=load is not None)
        if self._staying is not None and self._me != before:
            self._leases.background.call(self._changed.set)

    def withdraw(self, election: str) -> None:
        """Stop being a candidate."""
        self._me = msgspec.structs.replace(self._me, stands=tuple(name for name in self._me.stands if name != election))
        self._leases.background.call(self._changed.set)

    @contextmanager
    def wanting(self, patterns: Sequence[str]) -> Iterator[None]:
        """Tell the others that this agent waits for files while the body runs."""

        def tell(wants: tuple[str, ...]) -> None:
            self._me = msgspec.structs.replace(self._me, wants=wants)
            self._leases.background.call(self._changed.set)

        tell((*self._me.wants, *patterns))
        try:
            yield
        finally:
            tell(tuple(pattern for pattern in self._me.wants if pattern not in patterns))

    async def leave(self) -> None:
        """Remove this agent."""
        if self._staying is not None:
            await self._staying.stop()

    async def look(self) -> tuple[list[Agent], list[str]]:
        """Return the agents that are here, and the names of those whose lease expired before they left.

        Raises:
            UnreachableError: the service does not answer.
        """
        names = await self._records.read(_AGENTS, list[str]) or []
        entries = await asyncio.gather(*(self._leases.read("read", self._key(name)) for name in names))
        present: dict[str, Agent] = {}
        for stored in filter(None, entries):
            with suppress(UnreadableError):
                agent = decode("an agent", stored, Agent)
                # Its key exists, so the agent has renewed its lease within the last `lease_s`.
                agent = msgspec.structs.replace(agent, heard_s=max(agent.heard_s, time.time() - agent.lease_s))
                present[agent.name] = _merged(present.get(agent.name, agent), agent)
        return [*present.values()], [name for name, agent in zip(names, entries, strict=True) if agent is None]

    async def forget(self, name: str) -> None:
        """Remove the name of an agent that is gone."""
        await self._records.update(_AGENTS, list[str], lambda old: [other for other in old or () if other != name])

    async def _stay(self) -> None:
        """Keep this agent's entry alive and up to date, and remove it when this job is cancelled."""
        name = self._entry
        key: LeasedKey | None = None
        published = self._me
        published_load = 0.0
        try:
            while True:
                self._changed.clear()
                with suppress(OpError, UnreachableError):
                    traits = self._me  # without the current time and the machine's load
                    me = self.me
                    if key is None or traits.lease_s != published.lease_s or not await key.renew():
                        new_key = LeasedKey(self._leases, self._key(name), me.lease_s, self._now_s)
                        await new_key.create(encode(me))
                        key = new_key
                        published = traits
                        published_load = me.load
                    elif traits != published or _has_load_changed(me, published_load):
                        await key.write(encode(me))
                        published = traits
                        published_load = me.load
                    await self._records.update(_AGENTS, list[str], lambda old: [*dict.fromkeys([*(old or ()), name])])
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._me.lease_s / RENEWALS):
                        await self._changed.wait()
        finally:
            if key is not None:
                with suppress(TimeoutError, UnreachableError):
                    async with asyncio.timeout(LEAVE_S):
                        await self.forget(name)  # first, or it would seem to have died
                        await key.remove()

    def _key(self, name: str) -> str:
        return f"{self._records.prefix}agent/{name}"


def _merged(agent: Agent, nested: Agent) -> Agent:
    """Return an agent's entry, with the lists of a nested process's entry added."""
    lists = {
        name: tuple(dict.fromkeys(getattr(agent, name) + getattr(nested, name))) for name in ("can", "stands", "wants")
    }
    return msgspec.structs.replace(agent, **lists)


def _has_load_changed(me: Agent, published_load: float) -> bool:
    """Return whether an agent's load has changed much, or has changed its rank as a candidate."""
    return abs(me.load - published_load) >= LOAD_STEP or (bool(me.stands) and int(me.load) != int(published_load))
