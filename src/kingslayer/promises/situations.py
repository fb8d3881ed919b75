"""The situations in which replicated coordinators break. Each short suite aims for all that a system can have."""

from __future__ import annotations

from typing import Final, NamedTuple

_LEADER: Final = "three nodes that fail over, and [status] or `leader_lines` to show it"
_HOLDS: Final = f"locks, elections or tasks on {_LEADER}"
_LARGE: Final = "a server that accepts 2 MiB of large values, keys or payloads in a few seconds"


class Situation(NamedTuple):
    """A fact that a history can prove.

    Attributes:
        name: under which the check `scenario` counts it.
        scenario: the scenario that aims for it.
        needs: what a system needs for it, besides the fault `family`.
    """

    name: str
    sentence: str
    scenario: str
    family: str
    needs: str


STALE_LEADER: Final = Situation(
    "stale_leader_asked",
    "A cut-off leader is asked about a key that its successor has changed or granted again",
    "leader-under-fire",
    "partition",
    _LEADER,
)
LEADS_AGAIN: Final = Situation(
    "leads_again",
    "A deposed leader returns with its memory, and leads again",
    "leader-under-fire",
    "partition",
    _LEADER,
)
HOLDERS_GO_ON: Final = Situation(
    "holders_at_successor",
    "A holder, a former holder and a rival each go on at the successor",
    "leader-under-fire",
    "",
    _HOLDS,
)
CLOCKS_DIFFER: Final = Situation(
    "skewed_failovers", "A node whose clock differs takes over", "leader-under-fire", "clock", _LEADER
)
EARLY_QUESTION: Final = Situation(
    "slow_successor_asked",
    "A successor is asked at once, while slow disks or links hold it back",
    "leader-under-fire",
    "disk",
    _LEADER,
)
BARE_MAJORITIES: Final = Situation(
    "majorities_in_turn",
    "Bare majorities acknowledge writes in turn",
    "quorum-walk",
    "partition",
    "three nodes of which a majority serves",
)
LARGE_CATCH_UP: Final = Situation(
    "large_catch_ups",
    "A follower returns several MiB behind, is interrupted, and then leads",
    "large-snapshot",
    "kill",
    f"{_LARGE}, on {_LEADER}",
)
LARGE_RESTART: Final = Situation("large_restarts", "A node restarts with several MiB", "large-log", "kill", _LARGE)
DISK_RECOVERS: Final = Situation(
    "recovered_disks",
    "A disk recovers under a living server, which restarts later",
    "disk-recovers",
    "disk",
    "a server that outlives a full disk",
)
INTERRUPTED_CHANGE: Final = Situation(
    "interrupted_changes", "Another fault interrupts a change of members", "members-change", "membership", "[members]"
)
RUNS_ON: Final = Situation(
    "removed_nodes_running",
    "A removed node runs on with its data",
    "members-change",
    "membership",
    "a server that does not exit when it is removed",
)
RARE_WRITE: Final = Situation(
    "crashes_in_writes",
    "A node crashes in a file operation, the rarest first",
    "crash-in-rare-write",
    "crash-point",
    "a server that writes to its folder",
)

ROWS: Final = (
    STALE_LEADER,
    LEADS_AGAIN,
    HOLDERS_GO_ON,
    CLOCKS_DIFFER,
    EARLY_QUESTION,
    BARE_MAJORITIES,
    LARGE_CATCH_UP,
    LARGE_RESTART,
    DISK_RECOVERS,
    INTERRUPTED_CHANGE,
    RUNS_ON,
    RARE_WRITE,
)
