"""Decides which server wrote a line of a log, and which Raft group the line is about.

What the user says comes first: a group of a pattern. Then comes what the line says. Last comes where it stands: behind
the prefix of a container, or in a file.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from kingslayer.formats.times import IN_LINE

BY_FILE: Final = "file"
BY_PREFIX: Final = "prefix"
BY_NAME: Final = "name"
"""How a server is known. One server may have a name of each kind, so only names of one kind can be compared."""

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
