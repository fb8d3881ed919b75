"""Owners of holds that outlive their processes.

Jepsen gives a client a new process number after each unknown outcome, but the server may know it by the same id. Often
only successes record that id, as in `{:type :ok, :f :acquire, :value {:owner "a"}}`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import UNSET

from kingslayer.addons.histories.names import Renames, inside, plain_name

Placed = tuple[int, Any]
"""A map with its offset in the file."""


def with_owners(maps: Iterable[Placed], renames: Renames) -> Iterable[Placed]:
    """Return the maps. If a nested field is renamed to `process`, those without it get the owner of their process."""
    paths = [old.split(".") for old, new in renames.members.items() if new == "process" and "." in old]
    if not paths:
        return maps

    maps = list(maps)
    by_process = defaultdict(list)
    for _, fields in maps:
        process = inside(fields, ["process"])
        if type(process) is int:
            by_process[process].append(fields)

    for process, events in by_process.items():
        for fields, owner in zip(events, _owners(events, paths), strict=True):
            written = next(name for name in fields if plain_name(name) == "process")
            # An owner's id may be a number, too.
            fields[written] = f"#{process}" if owner is None else owner
    return maps


def _owners(events: Sequence[Any], paths: Sequence[list[str]]) -> list[Any]:
    """Return the owner of each event of one process: that of its operation, or else the nearest earlier one."""
    named = [
        next((owner for path in paths if (owner := inside(event, path)) not in (None, UNSET)), None) for event in events
    ]
    owner = next((name for name in named if name is not None), None)
    owners = []
    for event, own, following in zip(events, named, [*named[1:], None], strict=True):
        is_invocation = plain_name(inside(event, ["type"])) == "invoke"
        if own is not None:
            owner = own
        elif is_invocation and following is not None:
            owner = following
        owners.append(owner)
    return owners
