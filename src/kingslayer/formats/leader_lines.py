"""Finds terms and leaders in the lines of a server's log: by the user's patterns, or by those of Raft libraries."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from kingslayer.api.errors import HistoryError
from kingslayer.formats.campaigns import LibraryLine, wins_in
from kingslayer.formats.line_origins import BY_NAME, Naming, Origin, process_of, stamp_of
from kingslayer.options.limits import cut

GROUPS: Final = ("term", "leader", "node", "key")
"""The groups of a pattern. Without `term`, the term is 0, which is enough to aim faults and proves nothing."""

_WORDS: Final = ("became leader", "ed leader ", "lection won", "ntering ")  # each line of a library has one of them
_ID: Final = r"[0-9a-f]{1,16}"
_ETCD: Final = re.compile(
    rf"(?<![\w.])(?P<node>{_ID}) (?:became leader|(?:elected leader|changed leader from {_ID} to) (?P<leader>{_ID}))"
    r" at term (?P<term>[0-9]{1,19})"
)
_TIKV: Final = re.compile(r'became leader\sat term (?P<term>[0-9]{1,19})(?=".*\[raft_id=(?P<node>[0-9]+)\])')
_HASHICORP: Final = re.compile(r"election won|entering (follower|candidate|leader) state", re.IGNORECASE)
_TERM: Final = re.compile(r"""\bterm[\\"]*[=: ][ \\"]*([0-9]{1,19})""")
_ADDRESS: Final = re.compile(r"Node at (?!\[::\]|0\.0\.0\.0|:)(\S+) \[")  # all servers may listen on a wildcard
_NOBODY: Final = ("", "none", "null", "nil", "<nil>", "unknown", "-1")
_AS_WRITTEN: Final = Naming()  # for the logs of a run, whose patterns say all that there is to know


class Elected(NamedTuple):
    """A line in which the server `node` says that `leader` leads a term of the Raft group `key`.

    Attributes:
        win: for a server that says that it leads, what distinguishes it from another server of the same name: the
            timestamp of a line that is written once per term, or else the file and the process.
    """

    line: int
    term: int
    leader: str
    node: str
    key: str | None
    origin: Origin = Origin()
    win: str = ""

    @classmethod
    def of(cls, step: LibraryLine) -> Elected:
        """Convert a won election from a log of hashicorp/raft."""
        node = step.address or step.writer
        origin = step.origin
        if step.address:
            origin = origin._replace(known_by=BY_NAME, stamp="")
        return cls(step.line, step.term or 0, node, node, step.key, origin, step.stamp or step.writer)


class LeaderLines:
    """Reads one log, piece by piece.

    Args:
        path: the path of the log, for messages.
        server: who wrote the lines that name no node.
        patterns: with GROUPS. Without any, the lines of etcd's and hashicorp's Raft libraries are read.

    Attributes:
        steps: the lines of hashicorp/raft so far.
    """

    def __init__(
        self, path: str, server: str, patterns: Sequence[re.Pattern[str]] = (), naming: Naming = _AS_WRITTEN
    ) -> None:
        self._path = path
        self._server = server
        self._patterns = patterns
        self._naming = naming
        self._line = 1
        self._term = 0
        self._told: set[tuple[str | None, int | None, str]] = set()
        self.steps: list[LibraryLine] = []

    def read(self, text: str) -> Iterator[Elected]:
        """Yield the leaders in the next whole lines of a log that is still being written.

        Raises:
            HistoryError: a pattern has matched a term that is not a number.
        """
        old_step_count = len(self.steps)
        yield from self.in_single_lines(text)
        wins = wins_in(self.steps, is_in_order=True).found if len(self.steps) > old_step_count else ()
        for step in wins:
            if (win := (step.key, step.term, step.address)) not in self._told:
                self._told.add(win)
                yield Elected.of(step)

    def in_single_lines(self, text: str) -> Iterator[Elected]:
        """Yield the leaders as `read` does, but only add the lines of hashicorp/raft to `steps`."""
        first = self._line
        self._line += text.count("\n")
        numbered_lines = enumerate(text.split("\n"), first) if self._patterns else _with_words(text, first)
        for number, line in numbered_lines:
            elected = self._by_pattern(number, line) if self._patterns else self._by_library(number, line)
            # `_line` is now the text's last line, which has no line feed and may be incomplete.
            if elected and not (number == self._line and self._is_cut_off(line, str(elected.term))):
                self._term = elected.term
                yield elected

    def _is_cut_off(self, line: str, term: str) -> bool:
        """Return whether a last line without a line feed ends inside its term, as "term 1" does after "term 12"."""
        expected = (str(self._term), str(self._term + 1))
        return line.endswith(term) and term not in expected and any(word.startswith(term) for word in expected)

    def _by_pattern(self, number: int, line: str) -> Elected | None:
        """Return the leader that the user's patterns find in a line; None if they find none."""
        for pattern in self._patterns:
            if match := pattern.search(line):
                term, leader, node, key = map({"term": "0", **match.groupdict()}.get, GROUPS)
                if not re.fullmatch(r"\s*[0-9]{1,30}\s*", term or ""):
                    reason = f"the pattern matched the term {cut(term or '')!r}, which is not a number"
                    raise HistoryError(f"{self._path}:{number}: {reason}", r"write the group as (?P<term>\d+)")
                if leader is None or leader.lower() not in _NOBODY:
                    key = key if self._naming is _AS_WRITTEN else self._naming.group(line, key or "")
                    elected = self._elected(number, match, int(term or ""), leader, node, key)
                    is_self = elected and elected.leader == elected.node
                    return elected._replace(win=self._server + process_of(line)) if elected and is_self else elected
        return None

    def _by_library(self, number: int, line: str) -> Elected | None:
        """Return the leader in a line of etcd or TiKV, or None. A line of hashicorp/raft is added to `steps`."""
        line = line.replace("\\t", " ")  # Docker's JSON logs escape the tab before a node's id
        if not (match := _ETCD.search(line) or _TIKV.search(line) or _HASHICORP.search(line)):
            return None

        key = self._naming.group(line)
        writer, known_by = self._naming.writer(line, self._server)
        if match.re is _HASHICORP:
            address = found[1] if (found := _ADDRESS.search(line)) and not self._naming.names_servers else ""
            term = int(found[1]) if (found := _TERM.search(line)) else None
            kind = (match[1] or "won").lower()
            origin = self._naming.origin(match, known_by, (writer, address), is_of_user=False)
            self.steps.append(LibraryLine(self._path, number, kind, key, writer, address, term, stamp_of(line), origin))
            return None

        leader = match.groupdict().get("leader")
        elected = self._elected(number, match, int(match["term"]), leader, match["node"], key)
        # A line without a leader says "became leader", so it records the node's own win.
        return elected._replace(win=stamp_of(line) or writer) if elected and not leader else elected

    def _elected(
        self, line_number: int, match: re.Match[str], term: int, leader: str | None, node: str | None, key: str | None
    ) -> Elected | None:
        """Return what a line says. A missing leader is the node, and a missing node is the line's writer.

        Return None if the servers' own names do not count, and the line names another server as the leader.
        """
        writer, known_by = self._naming.writer(match.string, self._server)
        if self._naming.ignores_names or (self._naming.names_servers and not self._patterns):
            if leader and leader != node:
                return None
            leader = None
            node = None
        leader_and_node = leader or node or writer, node or writer
        known_by = BY_NAME if leader or node else known_by
        origin = self._naming.origin(match, known_by, (*leader_and_node, writer), is_of_user=bool(self._patterns))
        return Elected(line_number, term, *leader_and_node, key, origin)


def _with_words(text: str, line_number: int) -> Iterator[tuple[int, str]]:
    """Yield the lines with one of _WORDS, and their numbers. This is much faster than a look at each line."""
    line_end_by_start = {}
    for word in _WORDS:
        end = 0
        while (at := text.find(word, end)) >= 0:
            end = newline if (newline := text.find("\n", at)) >= 0 else len(text)
            line_end_by_start[text.rfind("\n", 0, at) + 1] = end

    counted_to = 0
    for begin, end in sorted(line_end_by_start.items()):
        line_number += text.count("\n", counted_to, begin)
        counted_to = begin
        yield line_number, text[begin:end]
