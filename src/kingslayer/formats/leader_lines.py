"""Finds terms and leaders in the lines of a server's log: by the user's patterns, or by those of Raft libraries."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from kingslayer.formats.records import Place
from kingslayer.options.limits import cut

GROUPS: Final = ("term", "leader", "node", "key")
"""The groups of a pattern. Without `term`, the term is 0, which is enough to aim faults and proves nothing."""

_WORDS: Final = ("became leader", "ed leader ", "lection won", "ntering ")  # each line of a library has one of them
_ID: Final = r"[0-9a-f]{1,16}"
_ETCD: Final = re.compile(
    rf"(?<![\w.])(?P<node>{_ID}) (?:became leader|(?:elected leader|changed leader from {_ID} to) (?P<leader>{_ID}))"
    r" at term (?P<term>[0-9]{1,19})"
)
_HASHICORP: Final = re.compile(r"election won|entering (follower|candidate|leader) state", re.IGNORECASE)
_TERM: Final = re.compile(r"""\bterm[\\"]*[=: ][ \\"]*([0-9]{1,19})""")
_ADDRESS: Final = re.compile(r"Node at (?!\[::\]|0\.0\.0\.0|:)(\S+) \[")  # all servers may listen on a wildcard
_CONTAINER: Final = re.compile(r"([a-z][\w.-]*[0-9]) +\| |\[(pod/[^\]]+)\] ")  # docker compose, kubectl logs --prefix
_RAFT_GROUP: Final = re.compile(
    r"""\b(?:raft[_-]?)?(?:group|partition|range|region|shard)(?:[_-]?id)?[\\"]*[=:][ \\"]*([0-9][\w-]*)"""
    r"|,r([0-9]+)/[0-9]"  # a region with a name is a place, so only the following may have names
    r"""|(?<![\w-])(?:raft[_-]?)?(?:group|partition|shard)(?:[_-]?(?:id|name))?(?:=|\\*": ?)[\\"]*([\w./-]+)""",
    re.IGNORECASE,
)


class Elected(NamedTuple):
    """A line in which the server `node` says that `leader` leads a term of the Raft group `key`."""

    line: int
    term: int
    leader: str
    node: str
    key: str | None


@dataclass(slots=True)
class _Campaigns:
    """The state of hashicorp/raft, whose older versions log the term only when a server becomes a candidate."""

    terms: dict[str, int] = field(default_factory=dict)
    won: int = 0
    led: int = 0
    found: int = 0


class LeaderLines:
    """Reads one log, piece by piece.

    Args:
        path: the path of the log, for messages.
        server: who wrote the lines that name no node.
        patterns: with GROUPS. Without any, the lines of etcd's and hashicorp's Raft libraries are read.

    Attributes:
        has_names: whether a line has named its server or its leader.
    """

    def __init__(self, path: str, server: str, patterns: Sequence[re.Pattern[str]] = ()) -> None:
        self._path, self._server, self._patterns = path, server, patterns
        self._campaigns: dict[tuple[str, str | None], _Campaigns] = defaultdict(_Campaigns)
        self._line, self._term = 1, 0
        self.has_names = False

    @property
    def without_term(self) -> int:
        """How many elections were won in a term that the log does not give."""
        return sum(max(each.won, each.led) - each.found for each in self._campaigns.values())

    def read(self, text: str) -> Iterator[Elected]:
        """Yield the leaders in the next whole lines of the log.

        Raises:
            HistoryError: a pattern has matched a term that is not a number.
        """
        first = self._line
        self._line += text.count("\n")
        for number, line in enumerate(text.split("\n"), first) if self._patterns else _with_words(text, first):
            found = self._by_pattern(number, line) if self._patterns else self._by_library(number, line)
            if found and not (number == self._line and self._is_cut_off(line, str(found.term))):
                self._term = found.term
                self.has_names |= found.leader != self._server
                yield found

    def _is_cut_off(self, line: str, term: str) -> bool:
        """Return whether a last line without a line feed ends inside its term, as "term 1" does after "term 12"."""
        expected = (str(self._term), str(self._term + 1))
        return line.endswith(term) and term not in expected and any(each.startswith(term) for each in expected)

    def _by_pattern(self, number: int, line: str) -> Elected | None:
        for pattern in self._patterns:
            if match := pattern.search(line):
                term, leader, node, key = map({"term": "0", **match.groupdict()}.get, GROUPS)
                if not re.fullmatch(r"\s*[0-9]{1,30}\s*", term or ""):
                    reason = f"the pattern matched the term {cut(term or '')!r}, which is not a number"
                    raise Place(self._path, number).error(reason, r"write the group as (?P<term>\d+)")
                if leader is not None and leader.lower() in ("", "none", "null", "nil", "<nil>", "unknown", "-1"):
                    continue
                node = node or self._writer(line)
                return Elected(number, int(term or ""), leader or node, node, key)
        return None

    def _by_library(self, number: int, line: str) -> Elected | None:
        line = line.replace("\\t", " ")  # Docker's JSON logs escape the tab before a node's id
        if not (match := _ETCD.search(line) or _HASHICORP.search(line)):
            return None
        key = (group[1] or group[2] or group[3]) if (group := _RAFT_GROUP.search(line)) else None
        if match.re is _ETCD:
            return Elected(number, int(match["term"]), match["leader"] or match["node"], match["node"], key)
        return self._by_hashicorp(number, line, (match[1] or "won").lower(), key)

    def _by_hashicorp(self, number: int, line: str, step: str, key: str | None) -> Elected | None:
        writer = self._writer(line)
        state = self._campaigns[writer, key]
        node = match[1] if (match := _ADDRESS.search(line)) else writer
        term = int(match[1]) if (match := _TERM.search(line)) else None
        if step == "won":
            state.won += 1
            if len(state.terms) > 1:  # several servers share the log, and only the next line names the winner
                return None
            node, as_candidate = state.terms.popitem() if state.terms else (node, None)
            term = term or as_candidate
        elif step == "leader":
            state.led += 1
            term = state.terms.pop(node, None)
        else:
            state.terms.pop(node, None)
            if step == "candidate" and term is not None:
                state.terms[node] = term
            return None
        state.found += term is not None
        return None if term is None else Elected(number, term, node, node, key)

    def _writer(self, line: str) -> str:
        match = _CONTAINER.match(line)
        return (match[1] or match[2]) if match else self._server


def _with_words(text: str, number: int) -> Iterator[tuple[int, str]]:
    """Yield the lines with one of _WORDS, and their numbers. This is much faster than a look at each line."""
    ends = {}
    for word in _WORDS:
        end = 0
        while (at := text.find(word, end)) >= 0:
            end = found if (found := text.find("\n", at)) >= 0 else len(text)
            ends[text.rfind("\n", 0, at) + 1] = end
    counted = 0
    for begin, end in sorted(ends.items()):
        number += text.count("\n", counted, begin)
        counted = begin
        yield number, text[begin:end]
