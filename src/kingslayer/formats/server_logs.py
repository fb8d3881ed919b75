"""Turns the logs of a cluster's servers into a history of statuses. It needs no clock: a term keeps its leader."""

from __future__ import annotations

import re
from array import array
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.formats.leader_lines import Elected, LeaderLines
from kingslayer.formats.reading import APART_NS, Imported
from kingslayer.history.history import History
from kingslayer.history.op import STATUS, Op
from kingslayer.options.limits import cut
from kingslayer.text.time_format import UNTIMED

KEPT_MAX: Final = 1_000
"""The history has this many terms, and up to as many more lines that name another leader of any term."""

_PAGE_TERMS: Final = 64
_LINES_MAX: Final = 1 << 36
_ROTATED: Final = re.compile(r"(?:[.-][0-9][0-9-]*)?(?:\.(?:gz|bz2|xz))?$")
_NO_MATCH: Final = (
    r"describe the line with a regular expression, such as --pattern 'became leader in term (?P<term>\d+)'. "
    "If this is a history of operations, name its format, such as --format csv or --format json-lines"
)


class _Terms:
    """The first line about each term, in 8 bytes, and the lines that the history keeps."""

    def __init__(self) -> None:
        self.count = 0
        self.kept: dict[tuple[str | None, int, str], tuple[str, Elected]] = {}
        self._pages: dict[tuple[str | None, int], array[int]] = defaultdict(lambda: array("Q", [0] * _PAGE_TERMS))
        self._numbers: dict[tuple[str, str, str], int] = {}
        self._sources: list[tuple[str, str, str]] = []

    def add(self, path: str, found: Elected) -> None:
        page, at = self._pages[found.key, found.term // _PAGE_TERMS], found.term % _PAGE_TERMS
        if not page[at]:
            if (source := (path, found.leader, found.node)) not in self._numbers:
                self._numbers[source] = len(self._sources)
                self._sources.append(source)
            page[at] = self._numbers[source] * _LINES_MAX + found.line
            self.count += 1
            if self.count <= KEPT_MAX:
                self._keep(path, found)
            return
        number, line = divmod(page[at], _LINES_MAX)
        first_path, leader, node = self._sources[number]
        if leader != found.leader and len(self.kept) < 2 * KEPT_MAX:
            self._keep(first_path, found._replace(line=line, leader=leader, node=node))
            self._keep(path, found)

    def _keep(self, path: str, found: Elected) -> None:
        self.kept.setdefault((found.key, found.term, found.leader), (path, found))


def status_event(index: int, time_ns: int, path: str, found: Elected) -> Op:
    """Return a line of a log as the event that the checker SingleLeader reads."""
    role = "leader" if found.leader == found.node else "follower"
    value = {"role": role, "term": found.term, "leader": found.leader, "atomic": True, "line": f"{path}:{found.line}"}
    return Op(index, time_ns, f"{STATUS}:{found.node}", "ok", STATUS, found.node, found.key, value)


def _refuse_two_names(lines: Sequence[Elected], files: set[str], patterns: Sequence[re.Pattern[str]]) -> None:
    """Raise HistoryError if a term's leader is known by its file and by a name. Both may be the same server."""
    by_file = {(each.key, each.term): each.leader for each in lines if each.leader in files}
    for each in lines if patterns else ():
        if each.leader not in files and (file := by_file.get((each.key, each.term))):
            reason = f"{file}: its server led term {each.term}, but no pattern says whether it is {cut(each.leader)}"
            raise HistoryError(reason, "give each --pattern the group `leader` or `node`, or check with one at a time")


def read_server_logs(logs: Mapping[str, Iterable[str]], patterns: Sequence[re.Pattern[str]] = ()) -> Imported:
    """Return who led which term.

    Args:
        logs: by path, the text of each log in pieces of whole lines.
        patterns: see LeaderLines.

    Raises:
        HistoryError: a log cannot be read, or no line names the leader of a term.
    """
    terms, counts, gaps, has_names = _Terms(), dict.fromkeys(logs, 0), [], False
    servers = {path: base if (base := _ROTATED.sub("", path)) in logs else path for path in logs}
    for path, pieces in logs.items():
        lines = LeaderLines(path, servers[path], patterns)
        for piece in pieces:
            for found in lines.read(piece):
                terms.add(path, found)
                counts[path] += 1
        has_names |= lines.has_names
        if lines.without_term > 0:
            gaps.append(
                f"the log {path} lacks the term of {lines.without_term} of the elections that its server won: include "
                'the lines "entering candidate state", with the oldest line first'
            )
    names = cut(", ".join(logs))
    if not terms.count:
        what = "matches --pattern" if patterns else "gives a term and its leader as etcd's or hashicorp's Raft does"
        raise HistoryError(f"{names}: no line {what}", gaps[0] if gaps else _NO_MATCH)
    _refuse_two_names([found for _, found in terms.kept.values()], {*servers.values()}, patterns)
    if len({*servers.values()}) == 1 and not has_names:
        gaps.append(
            "the lines name no server, so one log cannot show a second leader: give one file for each server, or a "
            "--pattern with the group (?P<leader>…)"
        )
    events = [status_event(at, at * APART_NS, *each) for at, each in enumerate(terms.kept.values())]
    matches = cut(", ".join(f"{count:,} in {path}" for path, count in counts.items()), 1_000)
    remarks = (
        f"terms with a leader: {terms.count:,}. Lines that name a leader: {matches}",
        "the logs must cover all servers of one cluster, and no restart from an empty disk or a backup",
    )
    return Imported(History(events, names, timing=UNTIMED), "server-log", remarks=remarks, gaps=(*gaps,))
