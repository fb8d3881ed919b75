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
    starts = [start for start in starts if start in edges]
    if not starts:
        return {}

    import networkx as nx  # slow to import, and most commands of an agent have no path to follow

    graph = nx.from_dict_of_lists(edges, create_using=nx.DiGraph)
    found: dict[str, str] = {}
    for start in reversed(starts):
        followed = [*nx.edge_dfs(graph, start)]
        for _, name in followed:
            found.setdefault(name, start)
        graph.remove_edges_from(followed)  # so that the time is linear, however many starts share a path
    return found


def blocked(tasks: Sequence[_Task]) -> dict[str, str]:
    """Return each task that waits for a failed or cancelled one, directly or not, with the id of that one."""
    waiters = defaultdict(list)
    for task in tasks:
        for name in task.after if task.state == "waiting" else ():
            waiters[name].append(task.id)
    return reachable(waiters, [task.id for task in tasks if task.state in ("failed", "cancelled")])
