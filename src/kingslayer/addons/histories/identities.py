"""Decides who is who in logs and tables: the server or client, the Raft group or lock, and the token.

What the user says comes first: a group of --pattern, or --rename. Then comes what a line or a row says. Last comes
where it stands: behind the prefix of a container, or in a file. Where a verdict would rest on a guess, the functions
here return a sentence that names the guess and the option that settles it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate, combinations
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.answers import may_be_name, meaning
from kingslayer.addons.histories.conventions import integer, token_in
from kingslayer.addons.histories.names import plain, rename_option
from kingslayer.addons.histories.records import INVOKE, Records
from kingslayer.addons.histories.unknown_members import is_like
from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import IN_LINE
from kingslayer.history.columns import NULL, OK, Numbering
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

Rows = NDArray[np.int64]

BY_FILE: Final = "file"
BY_PREFIX: Final = "prefix"
BY_NAME: Final = "name"
"""How a server is known. One server may have a name of each kind, so only names of one kind can be compared."""

ONE_SERVER_EACH: Final = "if each file or container is one server, add --rename node="

_ROTATED: Final = re.compile(r"(?:\.[0-9][0-9-]*|-20[0-9-]{6,})?(?:\.(?:gz|bz2|xz))?$")  # but web-2 is not web
_MAYBE_ROTATED: Final = re.compile(
    r"(?<=\.log)[.-][0-9].*|[._-]20[0-9]{2}-?[0-9]{2}-?[0-9]{2}[0-9T.:_-]*(?=\.[a-z])|\.(?:gz|bz2|xz)$"
)
_LEVEL: Final = r"(?i:trace|debug|info|notice|warn(?:ing)?|error|[iwe]|std(?:out|err)|f)"
_PREFIX: Final = re.compile(
    rf"(?!{_LEVEL} )(?P<compose>[a-z][\w.-]*) +\| |\[(?P<pod>pod/[^\]]+)\] |(?P<grep>[\w./-]+\.log[\w.-]*):(?:[0-9]+:)?"
    rf"|{IN_LINE.pattern} (?P<host>[A-Za-z][\w.-]*) (?=[\w./-]+\[[0-9]+\]: )"
)  # docker compose logs, kubectl logs --prefix, grep, syslog
_PROCESS: Final = re.compile(r"([\w./-]+\[[0-9]+\]): ")
_REPLICA: Final = re.compile(r"-[a-z0-9]{8,10}-[a-z0-9]{5}\b|[0-9]+")
_LOOPBACK: Final = re.compile(r"(?:\w+://)?(?:127\.[0-9.]+|localhost|\[::1\])(?::[0-9]+)?")
_RAFT_GROUP: Final = re.compile(
    r"""(?<![\w.-])(?:raft[._-]?)?(?:group|partition|range|region|shard)(?:[_-]?id)?[\\"]*[=:][ \\"]*([0-9][\w-]*)"""
    r"|\[(?:raft[ _-]?)?(?:group|partition|range|region|shard)[ -]([0-9][\w-]*)\]"
    r"|[,\[]r([0-9]+)/[0-9]"  # a region with a name is a place, so only the following may have names
    r"""|(?<![\w.-])(?:raft[._-]?)?(?:group|partition|shard)(?:[_-]?(?:id|name))?(?:=|\\*": ?)[\\"]*([\w./-]+)""",
    re.IGNORECASE,
)
_FIELD: Final = re.compile(r"""(?<![\w@.-])([A-Za-z@][\w.-]*)(?:=|\\*": ?)[\\"']*([^\s,\]}"'\\]*)""")
_QUOTED: Final = re.compile(r"""['"<\[]([A-Za-z][\w./-]*)['">\]]""")
_OF_MESSAGE: Final = re.compile(r"@?(?:msg|message|log|logger|module)")
_NOT_OF_GROUP: Final = re.compile(
    r"(?!.*(?:group|cluster|shard|partition))"
    r".*(?:node|host|pod|server|peer|member|replica|addr|leader|follower|candidate|term|index|offset|tally|vote|time"
    r"|retries|level|caller|thread|region|zone).*"
    r"|(?:raft|store)[_-]?id|id|ip|pid|ts|stream|from|source|file|line|took|duration"
)
_NOISE: Final = re.compile(
    rf"\[[0-9]+\]:|[,\[]r[0-9]+/[^\]]*|[\w.-]*(?i:thread)[\w.-]*|"
    rf"(?:\b[0-9]+ +)?[\w/@.-]+\.(?:go|rs|cc|cpp|java|py):[0-9]+|(?<![\w.-])(?:{_LEVEL}|raft(?:\.node)?|Leader"
    r"|(?:n|s|node|server|host|member|peer)[_-]?[0-9]+)(?![\w.-])"
)  # a process id, a replica, a thread, a place in the code, a level, a role, or the name of a server
_CONTEXT_CHARS: Final = 500
_LOCK_NAMES: Final = ("key", "lock", "resource", "name")


class Prefix(NamedTuple):
    """What a tool that merges logs has put before a line: who wrote it, in which service, and where the prefix ends."""

    writer: str = ""
    service: str = ""
    end: int = 0


class Origin(NamedTuple):
    """How a line knows the leader that it names.

    Attributes:
        known_by: BY_FILE, BY_PREFIX or BY_NAME.
        traits: the fields and words of the line that may name a Raft group, as (field, value). A word has no field.
        stamp: its timestamp, unless it has the leader's name.
        service: the service in its prefix.
    """

    known_by: str = BY_NAME
    traits: frozenset[tuple[str, str]] = frozenset()
    stamp: str = ""
    service: str = ""


@dataclass(frozen=True, slots=True)
class Naming:
    """What the user says about the lines of servers.

    Attributes:
        patterns: their groups `node` and `key` name the server and the Raft group of a line.
        ignores_names: each file or container is one server, whatever it calls itself.
        is_one_group: all lines are of one Raft group.
    """

    patterns: Sequence[re.Pattern[str]] = ()
    ignores_names: bool = False
    is_one_group: bool = False

    @property
    def names_servers(self) -> bool:
        """Whether the user has said how to tell servers apart, which overrides the names that they give themselves."""
        return self.ignores_names or any("node" in pattern.groupindex for pattern in self.patterns)

    def writer(self, line: str, file: str) -> tuple[str, str]:
        """Return the server that wrote a line, and how it is known."""
        if node := self._said(line, "node"):
            return node, BY_NAME
        if writer := prefix_of(line).writer:  # each machine may have a container of that name
            return f"{writer} of {file}" if self.ignores_names else writer, BY_PREFIX
        return file, BY_FILE

    def group(self, line: str, matched: str = "") -> str | None:
        """Return the Raft group of a line; None if it names none. `matched` is the group `key` of its own pattern."""
        if self.is_one_group:
            return None
        if not matched and (group_match := _RAFT_GROUP.search(line)):
            matched = group_match[group_match.lastindex or 0]
        return " ".join(dict.fromkeys(filter(None, (self._said(line, "key"), matched)))) or None

    def origin(self, match: re.Match[str], known_by: str, names: Collection[str], *, is_of_user: bool) -> Origin:
        """Return the origin of the line in which a leader was found.

        Args:
            names: the names of the line's servers, which cannot be names of a Raft group.
            is_of_user: the pattern is the user's, whose wildcards may match the name of a Raft group.
        """
        line = match.string
        is_group_known = self.is_one_group or "key" in match.re.groupindex or self._said(line, "key")
        traits = frozenset(
            () if is_group_known else (trait for trait in _traits(match, is_of_user) if trait[1] not in names)
        )
        stamp = "" if known_by == BY_NAME or self.names_servers else stamp_of(line)
        return Origin(known_by, traits, stamp, prefix_of(line).service)

    def _said(self, line: str, group: str) -> str | None:
        """Return what the named `group` of the user's patterns captures in a line; None if it captures nothing."""
        matches = (pattern.search(line) for pattern in self.patterns if group in pattern.groupindex)
        return next((match[group] for match in matches if match and match[group]), None)


def prefix_of(line: str) -> Prefix:
    """Return the prefix of a line; an empty one if it has none."""
    if not (match := _PREFIX.match(line)):
        return Prefix()
    service = _REPLICA.sub("", match["compose"] or match["pod"] or "").strip("-_")
    return Prefix(match[match.lastgroup or 0], service, match.end())


def process_of(line: str) -> str:
    """Return the program and the process id that syslog has put before a line, such as app[12]; else ""."""
    return found[1] if (found := _PROCESS.match(line, prefix_of(line).end)) else ""


def stamp_of(line: str) -> str:
    """Return the first timestamp in a line, as it is written; "" if there is none."""
    return found[0] if (found := IN_LINE.search(line, 0, _CONTEXT_CHARS)) else ""


def writers_of(paths: Collection[str]) -> dict[str, str]:
    """Return who wrote each file. The rotated log n1.log.1 belongs to n1.log, if both are given."""
    return {path: base if (base := _ROTATED.sub("", path)) in paths else path for path in paths}


def is_loopback(name: str) -> bool:
    """Return whether an address is one that every machine has for itself."""
    return _LOOPBACK.fullmatch(name) is not None


def _skipped(match: re.Match[str]) -> str:
    """Return the text that the wildcards of a pattern have matched, as far as it is in no named group."""
    begin = max(match.start(), prefix_of(match.string).end)
    text = match.string[: min(match.end(), begin + _CONTEXT_CHARS)]
    for start, end in map(match.span, match.re.groupindex):
        text = text[:start] + " " * len(text[start:end]) + text[end:]

    # The words that the pattern spells out, apart from escapes, counts and ranges, did not match a wildcard.
    literal_words = {*re.findall(r"\w+", re.sub(r"\\.|\{[0-9,]+\}|\[[^\]]*-[^\]]*\]", " ", match.re.pattern).lower())}
    return re.sub(
        r"\b[A-Za-z]+\b(?![=\\\"-])", lambda word: "" if word[0].lower() in literal_words else word[0], text[begin:]
    )


def _traits(match: re.Match[str], is_of_user: bool) -> Iterable[tuple[str, str]]:
    """Yield what may name a Raft group around a match: (field, value) for a field, and ("", word) for a word."""
    line = match.string
    prefix = prefix_of(match.string)
    before = line[max(prefix.end, match.start() - _CONTEXT_CHARS) : match.start()]
    if is_of_user:
        before += f" {_skipped(match)}"
    before, after = (IN_LINE.sub(" ", part) for part in (before, line[match.end() : match.end() + _CONTEXT_CHARS]))

    words = " ".join((_FIELD.sub(" ", before), *_QUOTED.findall(_FIELD.sub(" ", after))))
    for name, value in (*_FIELD.findall(before), *_FIELD.findall(after)):
        if _OF_MESSAGE.fullmatch(name.lower()):
            words += f" {value}"
        elif value and not _NOT_OF_GROUP.fullmatch(name.lower()):
            yield name, value
    yield from (("", word) for word in re.findall(r"\w(?:[\w./:-]*\w)?", _NOISE.sub(" ", words)))
    if prefix.service:
        yield "", prefix.service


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
