"""What a test can wait for: a leader, and a line of a log. Each look also says what it has seen."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Sequence

from kingslayer.api.errors import UsageError
from kingslayer.api.stores import Store
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.nemesis.groups import StoreGroup


async def leader_among(cluster: Cluster, excluded: Collection[str], store: Store | None) -> tuple[str | None, str]:
    """Return the leader of the nodes or of a store, unless it is excluded, and what the machines have said.

    Raises:
        UsageError: nothing shows which node leads.
    """
    if store is None and cluster.has_status:
        return await _by_status(cluster, excluded)
    if store is None and not cluster.info.leader_lines and len(cluster.names) > 1:
        raise UsageError(f"the nodes of {cluster.system.name} do not say who leads", "add [status] or `leader_lines`")

    if store:
        leader = await StoreGroup(cluster, store).leader()
    else:
        leader = cluster.guessed_leader if len(cluster.names) > 1 else cluster.names[0]
    return (None if leader in excluded else leader), f"{leader} leads" if leader else "nobody leads"


async def _by_status(cluster: Cluster, excluded: Collection[str]) -> tuple[str | None, str]:
    names = [name for name in cluster.serving if name not in excluded]
    answers = await asyncio.gather(*map(cluster.status, names), return_exceptions=True)

    terms = {}
    seen = []
    for name, status in zip(names, answers, strict=True):
        if isinstance(status, BaseException):
            seen.append(f"{name} gives no answer")
            continue
        seen.append(f"{name} is {status.role}")
        if status.role == "leader":
            terms[name] = status.term or 0
    # A deposed leader may not know yet.
    return max(terms, key=terms.__getitem__, default=None), ", ".join(seen)


class Logs:
    """Reads what the servers have logged since a mark."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._offsets: dict[tuple[str, str], int] = {}

    async def mark(self) -> None:
        """Let later searches begin at the present end of each log."""
        machines = self._cluster.machines
        logs = [(name, log) for name in machines for log in self._cluster.system.logs]
        sizes = await asyncio.gather(*(machines[name].size(log) for name, log in logs))
        self._offsets = dict(zip(logs, sizes, strict=True))

    async def search(self, pattern: re.Pattern[str], names: Sequence[str]) -> tuple[str | None, str]:
        """Return the first matching line since the mark, and the last line of each machine."""
        seen = []
        for name in names:
            lines = (await self._read(name, since_mark=True)).splitlines()
            if match := next(filter(pattern.search, lines), None):
                return match, ""
            seen.append(f"{name} logged {lines[-1][:200]!r}" if lines else f"{name} logged nothing")
        return None, "; ".join(seen)

    async def text(self, names: Sequence[str]) -> str:
        """Return the whole logs of some machines."""
        return "".join([await self._read(name, since_mark=False) for name in names])

    async def _read(self, name: str, *, since_mark: bool) -> str:
        machine = self._cluster.machines[name]
        parts = []
        for log in self._cluster.system.logs:
            parts.append(await machine.read(log, offset=self._offsets[name, log] if since_mark else 0))
        return b"".join(parts).decode(errors="replace")
