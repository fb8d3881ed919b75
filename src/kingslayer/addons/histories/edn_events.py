"""Reads events in EDN with the compiled scan, which knows what Jepsen usually writes."""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer._kernels import tokens
from kingslayer.addons.histories._kernels import edn_scan
from kingslayer.addons.histories.names import MARKS, MEMBERS, NO_RENAMES, NODE, OF_EVENTS, node_name, plain_name
from kingslayer.addons.histories.records import DistinctValues, ExtraFields, Records
from kingslayer.addons.histories.unknown_members import HARMLESS
from kingslayer.formats.edn import Tagged, read, read_first
from kingslayer.formats.edn_atoms import EdnError, Keyword
from kingslayer.formats.values import to_json
from kingslayer.history.columns import ABSENT, Numbering
from kingslayer.history.op import is_no_client

_LIST_OF_INTEGERS: Final = re.compile(rb"#?[\[({] *-?[0-9]+(?:[ ,]+-?[0-9]+)* *[\])}]")
_SEPARATORS: Final = re.compile(rb"[ ,]+")
_LAST_NODE: Final = re.compile(rb':node "([^"\\]*)"[^{}\[\]]*\}[\s,\])]*\Z')  # where Jepsen and exports have it
_SCANNED: Final = frozenset(map(Keyword, OF_EVENTS))
_FIRST_EVENTS: Final = 4
_REREAD_BYTES_MAX: Final = 4_000
_WORDS: Final = {tokens.NULL: None, tokens.FALSE: False, tokens.TRUE: True}


def scanned(data: bytes, path: str, kernel: Any = edn_scan) -> Records | None:
    """Return the events of a file.

    Args:
        data: the text, in UTF-8.
        path: the path of the file, for error messages.
        kernel: the compiled or the plain form of the scan.

    Returns:
        None if the file needs the general reader, or is malformed.
    """
    scan = kernel.EdnScan(data + b"\0", len(data))
    columns = scan.read(data.count(b":process") + 1)
    if columns is None:
        return None

    names = [_name(data, begin, end) for begin, end in _bounds(scan.names)]
    try:
        values, number = _values(data, scan.values)
    except (EdnError, ValueError):
        return None
    for name in ("value", "key", "observed", "error"):
        columns[name] = number[columns[name]]

    fs = [data[begin:end].decode("ascii") for begin, end in _bounds(scan.fs)]

    # A client with a name needs the general reader. The process -1 - k stands for names[k].
    has_named_process = columns["process"] < 0
    for process, f in {
        *zip(columns["process"][has_named_process].tolist(), columns["f"][has_named_process].tolist(), strict=True)
    }:
        if not is_no_client(names[-1 - process], fs[f] if f >= 0 else ""):
            return None

    event_offsets = columns.pop("place")
    records = Records(
        path=path,
        names=names,
        fs=fs,
        values=values,
        line=lambda row: data.count(b"\n", 0, event_offsets[row]) + 1,
        **columns,
    )

    def event(row: int) -> bytes:
        return data[event_offsets[row] : event_offsets[row + 1] if row + 1 < len(event_offsets) else None]

    records.members = lambda row: _members(event(row))
    if b":node" in data:
        records.node = lambda row: _node(event(row))
    if _needs_general_reader(records):
        return None

    # A cas whose value is a list but no pair, such as [key old new], needs the general reader.
    cas = fs.index("cas") if "cas" in fs else ABSENT
    non_pair_cas_values = records.value[(records.f == cas) & (values.first[records.value] == ABSENT)]
    return (
        None
        if any(isinstance(values.items[number], list) for number in sorted({*non_pair_cas_values.tolist()}))
        else records
    )


def _reread(event: bytes) -> dict[Any, Any] | None:
    """Return the map of an event; None if reading a large value twice would take too long."""
    try:
        fields, _ = read_first(event[:_REREAD_BYTES_MAX].decode())
    except ValueError:  # it is longer, or the scan skips more than the general reader knows
        return None
    return dict(fields.value if isinstance(fields, Tagged) else fields)


def _members(event: bytes) -> ExtraFields:
    """Return the members that the scan has skipped."""
    if (fields := _reread(event)) is None:
        return ExtraFields(has_value=True, others={})
    named = {plain_name(name): value for name, value in fields.items() if value is not None and name not in _SCANNED}
    others = {name: value for name, value in named.items() if name not in HARMLESS}
    return ExtraFields(Keyword("value") in fields, others, tuple(mark for mark in MARKS if named.get(mark)))


def _node(event: bytes) -> str | None:
    """Return an event's :node. Parse the whole event only if that field is not at its usual place."""
    if match := _LAST_NODE.search(event):
        return match[1].decode()
    return node_name((_reread(event) or {}).get(Keyword(NODE))) if b":node" in event else None


def _needs_general_reader(records: Records) -> bool:
    """Return whether names are spelled in another way than the scan knows, or a map is a whole operation."""
    clients = np.flatnonzero(records.process >= 0)[:_FIRST_EVENTS].tolist()
    if any(name in MEMBERS for row in clients for name in records.members(row).others):
        return True
    return any(NO_RENAMES.operation(f) != f for f in records.fs)


def _bounds(ids: Any) -> list[tuple[int, int]]:
    """Return the start and end offset of each text in one of the scan's tables."""
    return list(zip(ids.ones[: ids.count], ids.twos[: ids.count], strict=True))


def _name(data: bytes, begin: int, end: int) -> str:
    return data[begin:end].decode("ascii").strip('"')


def _values(data: bytes, ids: Any) -> tuple[DistinctValues, NDArray[np.int32]]:
    """Return the distinct values, and for each id its number among them. The last number stands for ABSENT."""
    kinds = np.array(ids.kinds[: ids.count], np.int8)
    # `ones` and `twos` hold an integer itself, the ids of a pair's elements, or the offsets of a text.
    ones = np.array(ids.ones[: ids.count], np.int64)
    twos = np.array(ids.twos[: ids.count], np.int64)
    items: list[Any] = ones.tolist()  # most values are integers
    for at in np.flatnonzero(kinds != tokens.INTEGER).tolist():
        kind = kinds[at]
        left = items[at]
        right = twos[at]
        if kind == tokens.PAIR:
            items[at] = [items[left], items[right]]
        elif kind == tokens.TEXT:
            items[at] = data[left:right].decode("ascii")
        elif kind == tokens.OTHER:
            items[at] = _decoded(data[left:right])
        else:
            items[at] = _WORDS[kind]

    if np.any(kinds == tokens.OTHER):  # equal values may be spelled differently
        numbering = Numbering(None)
        number_by_id = np.array([*map(numbering.number, items), ABSENT], np.int32)
        return DistinctValues.of(numbering), number_by_id
    is_pair = kinds == tokens.PAIR
    first, second = (np.where(is_pair, column, ABSENT).astype(np.int32) for column in (ones, twos))
    return DistinctValues(items, first, second), np.append(np.arange(len(items)), ABSENT).astype(np.int32)


def _decoded(text: bytes) -> Any:
    """Return the value of a piece of EDN.

    Raises:
        EdnError, ValueError: it is not EDN.
    """
    # A shortcut: a collection of integers is rewritten as a JSON array.
    if _LIST_OF_INTEGERS.fullmatch(text):
        inner = _SEPARATORS.sub(b",", text.strip(b"#[](){} ,"))
        try:
            numbers = msgspec.json.decode(b"[%s]" % inner)
        except msgspec.DecodeError:  # such as 007
            return to_json(read(text.decode()))
        if text[:1] == b"#":  # a set; the general reader reports duplicates
            return sorted(numbers) if len(set(numbers)) == len(numbers) else to_json(read(text.decode()))
        if text[:1] != b"{":
            return numbers
    return to_json(read(text.decode()))
