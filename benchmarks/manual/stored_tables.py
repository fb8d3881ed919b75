"""The parts of docs/reference/events.md that come from the structs of a run's files, and from the names of events."""

from __future__ import annotations

import re
import typing
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from benchmarks.manual.texts import codes, one_line, table, text_of, texts_in
from kingslayer.history import op


class Event(NamedTuple):
    """A kind of event that is not from a client."""

    processes: list[str]
    f: str
    meaning: str


def events() -> list[Event]:
    """Return the constants of history/op.py whose docstrings begin with "Event of `PROCESS`:"."""
    found = []
    for name, text in texts_in(op).items():
        if match := re.fullmatch(r"Event of ((?:`\S+`(?:, )?)+): (.*)", one_line(text)):
            found.append(Event(re.findall("`(.+?)`", match[1]), getattr(op, name), match[2]))
    return sorted(found, key=lambda event: (event.processes != [op.NEMESIS], event.processes != [op.RUN], event.f))


def event_table() -> str:
    """Return the table of the events that are not from clients."""
    rows = [(codes(event.processes), f"`{event.f}`", event.meaning) for event in events()]
    return table(("process", "`f`", "what it records"), rows)


def fields(struct: type[msgspec.Struct], *elsewhere: type[msgspec.Struct]) -> str:
    """Return the table of a struct's fields. It names the fields of inner structs, unless those are `elsewhere`."""
    rows = []
    for field in msgspec.structs.fields(struct):
        meaning = text_of(struct, field.name)
        for inner in _structs_in(field.type):
            if inner not in elsewhere:
                meaning += f" Fields: {codes(inner.__struct_encode_fields__)}."
        rows.append((f"`{field.encode_name}`", meaning))
    return table(("field", "meaning"), rows)


def _structs_in(annotation: object) -> Iterator[type[msgspec.Struct]]:
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        yield annotation
    for part in typing.get_args(annotation):
        yield from _structs_in(part)
