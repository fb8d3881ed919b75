"""Decides who is who in logs and tables: the server or client, the Raft group or lock, and the token.

What the user says comes first: a group of --pattern, or --rename. Then comes what a line or a row says. Last comes
where it stands: behind the prefix of a container, or in a file. Where a verdict would rest on a guess, the functions
here return a sentence that names the guess and the option that settles it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import accumulate, combinations
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.answers import may_be_name, meaning
from kingslayer.addons.histories.conventions import integer, token_in
from kingslayer.addons.histories.names import plain, rename_option
from kingslayer.addons.histories.records import INVOKE, Records
from kingslayer.addons.histories.unknown_members import is_like
from kingslayer.api.errors import HistoryError
from kingslayer.formats.line_origins import BY_FILE, Origin
from kingslayer.history.columns import NULL, OK, Numbering
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

Rows = NDArray[np.int64]

ONE_SERVER_EACH: Final = "if each file or container is one server, add --rename node="

_ROTATED: Final = re.compile(r"(?:\.[0-9][0-9-]*|-20[0-9-]{6,})?(?:\.(?:gz|bz2|xz))?$")  # but web-2 is not web
_MAYBE_ROTATED: Final = re.compile(
    r"(?<=\.log)[.-][0-9].*|[._-]20[0-9]{2}-?[0-9]{2}-?[0-9]{2}[0-9T.:_-]*(?=\.[a-z])|\.(?:gz|bz2|xz)$"
)
_LOCK_NAMES: Final = ("key", "lock", "resource", "name")


def writers_of(paths: Collection[str]) -> dict[str, str]:
    """Return who wrote each file. The rotated log n1.log.1 belongs to n1.log, if both are given."""
    return {path: base if (base := _ROTATED.sub("", path)) in paths else path for path in paths}


def guess_about_rivals(names: tuple[str, str], one: Origin, other: Origin) -> str:
    """Return why two leaders of one term may be one server, or may lead different groups; "" if nothing suggests it."""
    if one.known_by != other.known_by:
        return (
            f"these may be two names of one server. Give each --pattern the group `leader` or `node`; {ONE_SERVER_EACH}"
        )
    if one.stamp and one.stamp == other.stamp:
        return f"both lines have the same time, so they may be copies of one line. Remove one; {ONE_SERVER_EACH}"
    if one.stamp and one.known_by == BY_FILE and len({_MAYBE_ROTATED.sub("", name) for name in names}) == 1:
        return f"these may be two parts of one rotated log. Join them; {ONE_SERVER_EACH}"

    only_in_one = sorted(one.traits - other.traits, reverse=True)
    only_in_other = sorted(other.traits - one.traits, reverse=True)
    if not (only_in_one and only_in_other):
        return ""

    # Suggest a pattern that tells the two lines apart.
    same_field = ((mine, theirs) for mine in only_in_one for theirs in only_in_other if mine[0] == theirs[0])
    (field, value), (other_field, other_value) = next(same_field, (only_in_one[0], only_in_other[0]))
    alternatives = "|".join(re.escape(cut(text)).replace("\\-", "-") for text in (value, other_value))
    pattern = rf"\b(?P<key>{alternatives})"
    if field and field == other_field:
        pattern = rf"\b{field}\W+(?P<key>[\w.-]+)"
    elif value[0].isdigit():
        pattern = rf"(?<![\w:./-])(?P<key>{alternatives})(?![\w:./-])"  # but no part of a time
    return (
        f"one line has {cut(value)} where the other has {cut(other_value)}. If that names a Raft group or a cluster, "
        f"add {command_line(['--pattern', pattern])}; if there is only one, add --rename key="
    )


def may_name_clients(fields: Iterable[str]) -> bool:
    """Return whether one of some fields may say who made a call, so that the file is not simply one client."""
    return any(is_like(name, "process") or name in ("node", "host", "hostname") for name in map(plain, fields))


class ClientNumbers:
    """Numbers the clients of several files.

    Many pods have a thread "main", but a client also goes on in the next file when its log is rotated or split. So a
    name stands for two clients only if both are active at the same time. If clients hold something, a wrong split would
    accuse them, so there must be proof as well: their calls overlap, or each file has only whole holds.

    Args:
        change: returns 1 for an operation that begins a hold, -1 for one that ends it, and 0 for any other. None if
            clients hold nothing.

    Attributes:
        names: by number.
        namesakes: the names that stand for several clients.
        merged: the names that count as one client, although they are active in several files at the same time.
    """

    def __init__(self, files: Sequence[Records], change: Callable[[str], int] | None) -> None:
        self.names: dict[int, str] = {}
        self.namesakes: list[str] = []
        self.merged: list[str] = []
        self._known: dict[str, tuple[int, list[tuple[int, int]]]] = {}
        with_partial_holds = {name for file in files for name in _with_partial_holds(file, change)} if change else set()
        # These names are never split into several clients.
        self._whole = {file.path for file in files} | (
            with_partial_holds and with_partial_holds - _with_overlapping_calls(files)
        )

    def renumbered(self, file: Records, others: Numbering) -> NDArray[np.int64]:
        """Return the process of each event of a file. `others` numbers the processes that are not clients."""
        processes, of_row = np.unique(file.process, return_inverse=True)

        # Find each process's first and last time. The arrays start at the largest and the smallest int64.
        begins = np.full(len(processes), -MISSING - 1)
        ends = np.full(len(processes), MISSING)
        np.minimum.at(begins, of_row, file.time + file.origin_ns)
        np.maximum.at(ends, of_row, file.time + file.origin_ns)
        numbers = []
        for process, begin, end in zip(processes.tolist(), begins.tolist(), ends.tolist(), strict=True):
            if process < 0:  # not a client: -1 - k stands for the kth name
                numbers.append(-1 - others.number(file.names[-1 - process]))
                continue
            name = _client(file, process)
            number, periods = self._known.setdefault(name, (len(self.names), []))
            overlaps = any(begin <= until and since <= end for since, until in periods)
            if overlaps and name in self._whole:
                self.merged.append(name)
            elif overlaps:
                self.namesakes.append(name)
                number = len(self.names)
                name = f"{name} of {file.path}"
            periods.append((begin, end))
            self.names[number] = name
            numbers.append(number)
        return np.array(numbers, np.int64)[of_row]


def _client(file: Records, process: int) -> str:
    return file.clients.get(process, str(process))


def _with_partial_holds(file: Records, change: Callable[[str], int]) -> set[str]:
    """Return the clients whose operations in this file are not all complete pairs of a grant and its end."""
    changes = np.where(file.type == OK, np.array([*map(change, file.fs), 0])[file.f], 0)
    rows = np.flatnonzero(changes)
    rows = rows[np.lexsort((changes[rows], file.time[rows], file.key[rows], file.process[rows]))]
    process = file.process[rows]
    key = file.key[rows]
    changes = changes[rows]

    # The rows are sorted by process, key and time. A pair is a grant (1) that its end (-1) follows directly.
    is_ended_by_next = (process[1:] == process[:-1]) & (key[1:] == key[:-1]) & (changes[:-1] > changes[1:])
    is_paired = (np.append(is_ended_by_next, False) | np.append(False, is_ended_by_next))[: len(rows)]
    fully_paired = {*process.tolist()} - {*process[~is_paired].tolist()}
    return {_client(file, process) for process in {*file.process.tolist()} - fully_paired}


def _with_overlapping_calls(files: Sequence[Records]) -> set[str]:
    """Return the names of the clients that have two calls open at once, if the files are taken together."""
    events: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for file in (file for file in files if not file.has_instants):
        columns = (file.process, file.time + file.origin_ns, np.where(file.type == INVOKE, 1, -1))
        for process, time, change in zip(*(column.tolist() for column in columns), strict=True):
            events[_client(file, process)].append((time, change))
    return {name for name, changes in events.items() if max(accumulate(change for _, change in sorted(changes))) > 1}


def guess_about_copies(files: Sequence[Records]) -> str:
    """Return a sentence if two files have the same records in the time that both cover; else ""."""

    def records_at(file: Records, rows: Rows) -> set[tuple[Any, ...]]:
        keys = [*map(repr, file.values.items), ""]
        columns = (column[rows].tolist() for column in (file.time + file.origin_ns, file.process, file.f, file.key))
        return {
            (time, _client(file, process).removeprefix(file.path), file.fs[f], keys[key])
            for time, process, f, key in zip(*columns, strict=True)
        }

    def are_copies(one: Records, other: Records, since: int, until: int) -> bool:
        times = [file.time + file.origin_ns for file in (one, other)]
        rows = [np.flatnonzero((since <= time) & (time <= until)) for time in times]
        same_times = len(rows[0]) > 0 and np.array_equal(np.sort(times[0][rows[0]]), np.sort(times[1][rows[1]]))
        return same_times and records_at(one, rows[0]) == records_at(other, rows[1])

    spans = [(int(file.time.min()) + file.origin_ns, int(file.time.max()) + file.origin_ns, file) for file in files]
    for (*span, first), (*other_span, other) in combinations(spans, 2):
        since = max(span[0], other_span[0])
        until = min(span[1], other_span[1])
        if since <= until and are_copies(first, other, since, until):
            return (
                f"{first.path} and {other.path} have the same records in the time that both cover. If they are copies, "
                "remove one of each; if each file is one client, add --rename process="
            )
    return ""


def assumptions(files: Sequence[Records], clients: ClientNumbers, keys: Collection[Any], model: str) -> list[str]:
    """Return what was assumed about the clients and the locks of some files, as sentences."""
    sentences = []
    if any(file.has_assumed_clients for file in files):
        sentences.append("records without a process count as one client for each file, or for each container in it")
    if clients.namesakes:
        sentences.append(
            f"{cut(', '.join(dict.fromkeys(clients.namesakes)))} is active in several files at the same time, "
            "and counts as another client in each; if it is one client, join its files"
        )
    if clients.merged:
        sentences.append(
            f"{cut(', '.join(dict.fromkeys(clients.merged)))} is active in several files at the same time, and counts "
            "as one client; if each file is another client, add --rename process="
        )
    if [*keys] == [None] and model in ("lock", "election"):
        sentences.append(f"no record has a key, so all are taken to be about one {model}")
    return sentences


def lock_name_doubt(records: Records, invoked: Rows, completed: Rows, model: str) -> HistoryError | None:
    """Return the error for a file without keys whose values may name different locks."""
    acquires = invoked[records.named(invoked, "acquire")]
    member = records.value_names[0]
    # A number may name a lock, unless it is more likely a fencing token.
    may_be_number = model not in ("lock", "fenced-mutex") or member == "input" or not records.has_spans
    may_be_number |= _has_other_tokens(records, acquires)

    # Collect the possible names as (field, name).
    granted_values = np.unique(records.value[np.intersect1d(acquires, invoked[records.are_ok(completed)])]).tolist()
    names = {(member, value) for number in granted_values if may_be_name(value := records.values.items[number])}
    for value in (records.values.items[number] for number in np.unique(records.value[acquires]).tolist()):
        if isinstance(value, dict):
            names |= {
                (f"{member}.{plain(name)}", str(item)) for name, item in value.items() if plain(name) in _LOCK_NAMES
            }
        elif value is not None and not meaning(value) and (may_be_number or integer(value) is None):
            names.add((member, str(value)))
    if len(names) < 2 or (field := min(names)[0]) in records.renamed:
        return None

    reason = f"the operations have no key, but they acquire {' and '.join(cut(name) for _, name in sorted(names)[:2])}"
    as_key = rename_option(field, "key")
    ignored = rename_option(field, "")
    remedy = f"add {as_key}"
    are_ok = records.are_ok(completed)
    answers = records.value[completed[are_ok]]
    if (
        field == "value"
        and not records.has_spans
        and np.any((answers != NULL) & (answers != records.value[invoked[are_ok]]))
    ):
        remedy = "put the name into a field `key`, because `value` also holds the answers"
    hint = f"if these name locks, {remedy}; if there is only one lock, add {ignored}"
    return records.place(int(acquires.min())).error(reason, hint)


def _has_other_tokens(records: Records, rows: Rows) -> bool:
    """Return whether grants have a field `token` that differs from their value, so that the value is no token."""
    pairs = ((records.values.items[records.value[row]], records.members(row).others) for row in rows[:100].tolist())
    return any(token_in(others) not in (None, integer(value)) for value, others in pairs)
