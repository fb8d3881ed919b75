"""Fault coverage: the cluster states in which each kind of fault was injected, according to the nodes' statuses.

Each verified fault is classified by the nodes' last statuses before its injection. Statuses older than FRESH_NS are
ignored. The states are:

- `leader`, `follower`: the fault hit a node with this role. A leader of an old term does not count.
- `electing`: no node led in the newest term.
- `recovering`: an earlier fault was being healed; or it was healed, but not all nodes had named the same leader since.
- `beside`: another fault was active.

`elections` counts the faults during which no node led for some time. If nodes report no status, there is no coverage.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.leaders import Status, statuses
from kingslayer.history.verdict import Coverage

FRESH_NS: Final = 1_000_000_000
"""Nodes are polled several times in this period, so an older status is that of a node that no longer answers."""
NEVER_NS: Final = 1 << 62

View = dict[str, Status]
"""The last status of each node."""


def coverage(history: History) -> tuple[Coverage, ...]:
    """Return a row for each kind of fault, in the order of their first injection. Empty if nodes report no status."""
    try:
        reported = statuses(history)
    except HistoryError:  # checkers report the error
        return ()
    if not reported:
        return ()
    faults = history.faults
    nodes = dict.fromkeys(status.node for status in reported)
    recovery_periods = [
        (fault.heal_ns, _recovered_ns(fault, reported, len(nodes))) for fault in faults if fault.heal_ns
    ]
    leaderless_times = _leaderless(reported)
    rows: dict[str, Coverage] = {}
    for fault in faults:
        row = rows.setdefault(fault.kind, Coverage(kind=fault.kind))
        if fault.verified and not fault.why_unproven:
            rows[fault.kind] = _plus(
                row, _coverage_of(fault, reported, nodes, faults, recovery_periods, leaderless_times)
            )
    return tuple(rows.values())


def _coverage_of(
    fault: FaultWindow,
    reported: Sequence[Status],
    nodes: Iterable[str],
    faults: Iterable[FaultWindow],
    recovery_periods: Iterable[tuple[int, int]],
    leaderless_times: Iterable[int],
) -> Coverage:
    """Return the coverage of a single fault: 1 for each cluster state in which it was injected."""
    at_ns = fault.inject_ns
    view = _fresh({status.node: status for status in reported if status.end_ns <= at_ns}, at_ns)
    leaders = _leaders(view)
    hit = [node for node in fault.nodes_hit(nodes) if node in view]
    # Elections count only while the fault was certainly active: from its verification to the start of its heal.
    on_ns = fault.active_ns or at_ns
    off_ns = fault.heal_ns or at_ns
    return Coverage(
        kind=fault.kind,
        verified=1,
        leader=int(any(node in leaders for node in hit)),
        follower=int(any(view[node].role == "follower" for node in hit)),
        electing=int(bool(view) and not leaders),
        recovering=int(any(start <= at_ns < end for start, end in recovery_periods)),
        beside=int(any(other is not fault and _is_active(other, at_ns) for other in faults)),
        elections=int(any(on_ns <= time_ns < off_ns for time_ns in leaderless_times)),
    )


def _is_active(fault: FaultWindow, at_ns: int) -> bool:
    """Return whether a fault had been verified at this time, and its heal had not begun."""
    if fault.active_ns is None or at_ns < fault.active_ns:
        return False
    return fault.heal_ns is None or at_ns < fault.heal_ns


def _plus(first: Coverage, other: Coverage) -> Coverage:
    """Return the sum of two rows of the same kind of fault."""
    counts = {
        name: getattr(first, name) + getattr(other, name) for name in Coverage.__struct_fields__ if name != "kind"
    }
    return Coverage(kind=first.kind, **counts)


def _fresh(view: View, at_ns: int) -> View:
    return {node: status for node, status in view.items() if at_ns - status.end_ns <= FRESH_NS}


def _leaders(view: View) -> set[str]:
    """Return the nodes that report themselves as leader in the highest term that any node reports."""
    newest = max((status.term or 0 for status in view.values()), default=0)
    return {node for node, status in view.items() if status.role == "leader" and (status.term or 0) == newest}


def _leaderless(reported: Iterable[Status]) -> list[int]:
    """Return the times at which no node led."""
    view: View = {}
    times = []
    for status in reported:
        view[status.node] = status
        if not _leaders(_fresh(view, status.end_ns)):
            times.append(status.end_ns)
    return times


def _recovered_ns(fault: FaultWindow, reported: Iterable[Status], node_count: int) -> int:
    """Return when all nodes agreed on a leader after the end of a fault; NEVER_NS if they never did."""
    if fault.end_ns is None:
        return NEVER_NS
    view: View = {}
    for status in reported:
        if status.begin_ns < fault.end_ns:
            continue
        view[status.node] = status
        terms_and_leaders = {(status.term, status.leader) for status in view.values()}
        all_nodes_agree = len(view) == node_count and len(terms_and_leaders) == 1
        if all_nodes_agree and len(_leaders(view)) == 1:
            return status.end_ns
    return NEVER_NS
