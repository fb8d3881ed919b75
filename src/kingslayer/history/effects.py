"""What a fault does to its nodes. The fault says it, the history records it, and checkers and reports read it."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final


class Effect(StrEnum):
    """Something that a fault does. checkers/excuses.py says what each effect excuses.

    A family declares all effects that its faults can have, and each fault returns those that it had. If its injection
    or heal fails half-way, all effects of its family are assumed.

    Attributes:
        RESTARTS: a server may end and start again, so it may forget what is not on its disk.
        REPLACES_NODE: a node leaves the cluster, and comes back as a new member with an empty disk.
        DAMAGES_DATA: a server's files are changed, so it may refuse to start.
        COMPACTS: old revisions may be dropped, so a watch from the past may be refused.
        FAILS_CALLS: a system call returns an error, so a server may stop with a panic.
        FAILS_DISK: the disk is full or read-only, so a server may stop with a panic.
        SLOWS_DISK: flushes take long.
        LIMITS_MEMORY: a server gets no more memory, so it may stop with a panic, or go on without one of its threads.
        SIGNALS: a server gets a signal that it can handle, such as SIGTERM. It may end in any way.
        KILLS: the servers are down while the fault is active.
        PAUSES: the servers are stopped while the fault is active, and keep their memory.
        CUTS_LINKS: some nodes do not hear others.
        CHANGES_NAMES: a name leads to another address, or to none. Servers may keep the old answer for a while.
        SKEWS_CLOCKS: servers see a wrong time.
        LOSES_SERVICE: servers lose a shared service, such as their database. They may stop, then or at a later query.
        LOSES_LEASE: a leader may lose its lease in a store, and may stop when it notices. The nemesis adds this effect.
        HOLDS_THREADS: a thread of a server may be held in the middle of a change. Only own faults record this effect:
            otherwise it follows from the family.
    """

    RESTARTS = "restarts"
    REPLACES_NODE = "replaces-node"
    DAMAGES_DATA = "damages-data"
    COMPACTS = "compacts"
    FAILS_CALLS = "fails-calls"
    FAILS_DISK = "fails-disk"
    SLOWS_DISK = "slows-disk"
    LIMITS_MEMORY = "limits-memory"
    SIGNALS = "signals"
    KILLS = "kills"
    PAUSES = "pauses"
    CUTS_LINKS = "cuts-links"
    CHANGES_NAMES = "changes-names"
    SKEWS_CLOCKS = "skews-clocks"
    LOSES_SERVICE = "loses-service"
    LOSES_LEASE = "loses-lease"
    HOLDS_THREADS = "holds-threads"


CAME_BACK: Final = "came_back"
"""Under this name, the heal of a change of members records the removed nodes that were members again by themselves."""
LEAVES_DAMAGE: Final = "leaves_damage"
"""Under this name, an own fault records that it damages data, and has no heal that would repair the data."""
GROW: Final = "grow"
OF_LOAD: Final = ("idle", GROW)
"""The families that only stop or increase the clients' load. Each system survives them, and no grid lists them."""
HOLDING_THREADS: Final = ("crash-point", "function-point", "oversleep", "lag", "disk", "process")
"""The families whose faults have the effect HOLDS_THREADS."""

_UNRECORDED: Final = {
    "admin": (Effect.COMPACTS,),
    "clock": (Effect.RESTARTS, Effect.SKEWS_CLOCKS),
    "damage": (Effect.RESTARTS, Effect.REPLACES_NODE, Effect.DAMAGES_DATA),
    "kill": (Effect.RESTARTS, Effect.KILLS),
    "membership": (Effect.RESTARTS, Effect.REPLACES_NODE),
    "partition": (Effect.CUTS_LINKS,),
    "pause": (Effect.PAUSES,),
    "power": (Effect.RESTARTS, Effect.KILLS),
    "upgrade": (Effect.RESTARTS, Effect.KILLS),
}
"""For histories that record no effects, such as imported ones. A new family needs no entry."""


def effects_by_name(kind: str) -> frozenset[str]:
    """Return the effects of a fault whose history records none. A fault of an unknown kind may restart servers."""
    return frozenset(_UNRECORDED.get(kind, (Effect.RESTARTS,)))


def is_ruled_out(effect: Effect, kind: str, params: Mapping[str, Any]) -> bool:
    """Return whether the parameters show that a fault did not have an effect of its family.

    That matters where a history has only the effects of the family, as for a fault that was not healed.
    """
    if kind not in ("admin", "crash-point", "function-point", "lag"):
        return False
    if effect is Effect.COMPACTS:
        admin_action = params.get("during", params.get("action", "compact"))
        return bool(admin_action != "compact")
    return effect is Effect.FAILS_CALLS and params.get("action") != "fail"
