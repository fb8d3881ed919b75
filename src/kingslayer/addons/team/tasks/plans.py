"""The dependencies among tasks, as a graph. There is no I/O here."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol


class _Task(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def state(self) -> str: ...
    @property
    def after(self) -> Sequence[str]: ...


def reachable(edges: Mapping[str, Iterable[str]], starts: Iterable[str]) -> dict[str, str]:
    """Return each task that a path of edges leads to, with the start of such a path."""
    found: dict[str, str] = {}
    pending = [(start, start) for start in starts]
    while pending:
        name, start = pending.pop()
        for other in edges.get(name, ()):
            if other not in found:
                found[other] = start
                pending.append((other, start))
    return found


def blocked(tasks: Sequence[_Task]) -> dict[str, str]:
    """Return each task that waits for a failed or cancelled one, directly or not, with the id of that one."""
    waiters = defaultdict(list)
    for task in tasks:
        for name in task.after if task.state == "waiting" else ():
            waiters[name].append(task.id)
    return reachable(waiters, [task.id for task in tasks if task.state in ("failed", "cancelled")])
