"""Turns the logs of a cluster's servers into a history of statuses. It needs no clock: a term keeps its leader."""

from __future__ import annotations

import re
from array import array
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from zlib import crc32

from kingslayer.addons.histories.identities import ONE_SERVER_EACH, guess_about_rivals, writers_of
from kingslayer.addons.histories.reading import APART_NS, Imported
from kingslayer.api.errors import HistoryError
from kingslayer.formats.campaigns import LibraryLine, wins_in
from kingslayer.formats.leader_lines import Elected, LeaderLines
from kingslayer.formats.line_origins import BY_FILE, BY_NAME, BY_PREFIX, Naming, Origin, is_loopback
from kingslayer.history.history import History
from kingslayer.history.op import STATUS, Op
from kingslayer.options.limits import cut
from kingslayer.text.time_format import UNTIMED

KEPT_MAX: Final = 1_000
"""The history has this many terms, and up to as many more lines that name another leader of any term."""

_PAGE_TERMS: Final = 64
_LINES_MAX: Final = 1 << 36
_FIRST_TERM: Final = 2  # in which a new cluster elects its first leader; some libraries begin with 1
_KNOWN_BY: Final = {BY_NAME: "the names in the lines", BY_PREFIX: "the prefixes of the lines", BY_FILE: "their files"}
_NAME_GROUPS: Final = "name them with a --pattern that has the group `key`"
_NO_MATCH: Final = (
    r"describe the line with a regular expression, such as --pattern 'became leader in term (?P<term>\d+)'. "
    "If this is a history of operations, name its format, such as --format csv or --format json-lines"
)


class _Line(NamedTuple):
    path: str
    found: Elected

    def __str__(self) -> str:
        return f"{cut(self.found.leader)} ({self.path}:{self.found.line})"


class _Terms:
    """The first line about each term and its first win, in 8 bytes each, and the lines that contradict them.

    Attributes:
        firsts: the first lines about the first terms.
        rivals: the pairs of lines that name different leaders of one term.
        won_again: the first line in which a server wins a term for the second time.
        servers: by Raft group and server, the servers with which it shares a line.
        disputed: by Raft group, the terms of `rivals`.
    """

    def __init__(self) -> None:
        self.count = 0
        self.firsts: list[_Line] = []
        self.rivals: list[tuple[_Line, _Line]] = []
        self.won_again: _Line | None = None
        self.servers: dict[tuple[str | None, str], set[str]] = defaultdict(set)
        self.disputed: dict[str | None, set[int]] = defaultdict(set)
        self.known_by: set[str] = set()
        self._pages: dict[tuple[str | None, int], array[int]] = defaultdict(lambda: array("Q", [0, 0] * _PAGE_TERMS))
        self._numbers: dict[tuple[str, str, str, Origin], int] = {}
        self._sources: list[tuple[str, str, str, Origin]] = []

    def add(self, path: str, found: Elected) -> None:
        """Record a line that names a leader, and compare it with the first line about the same term."""
        self.known_by.add(found.origin.known_by)
        self.servers[found.key, found.node].add(found.leader)
        self.servers[found.key, found.leader].add(found.node)

        # A term has two slots: its first line, packed with the number of its source, and a hash of its win. 0 is empty.
        page = self._pages[found.key, found.term // _PAGE_TERMS]
        slot = 2 * (found.term % _PAGE_TERMS)
        if not page[slot]:
            if (source := (path, found.leader, found.node, found.origin)) not in self._numbers:
                self._numbers[source] = len(self._sources)
                self._sources.append(source)
            page[slot] = self._numbers[source] * _LINES_MAX + found.line
            self.count += 1
            if self.count <= KEPT_MAX:
                self.firsts.append(_Line(path, found))

        number, line = divmod(page[slot], _LINES_MAX)
        first_path, leader, node, origin = self._sources[number]
        if leader != found.leader:
            if len(self.rivals) < KEPT_MAX:
                first = found._replace(line=line, leader=leader, node=node, origin=origin)
                self.rivals.append((_Line(first_path, first), _Line(path, found)))
                self.disputed[found.key].add(found.term)
        elif found.win:
            win_hash = crc32(found.win.encode()) + 1
            if page[slot + 1] not in (0, win_hash):
                self.won_again = self.won_again or _Line(path, found)
            page[slot + 1] = win_hash

    def guess_about(self, one: _Line, other: _Line, naming: Naming, files: set[str]) -> str:
        """Return why two leaders of one term may be harmless; "" for an anomaly. `files` are the logs' writers."""
        first = one.found
        second = other.found
        if guess := guess_about_rivals((first.leader, second.leader), first.origin, second.origin):
            return guess

        shared_file = files if len(files) == 1 else set()  # the only file has the lines of all clusters
        cluster, other_cluster = (
            self._cluster(sighting.key, sighting.leader, shared_file) for sighting in (first, second)
        )
        if naming.is_one_group or not cluster.isdisjoint(other_cluster):
            return ""

        options = f"If they are two clusters, check each alone or {_NAME_GROUPS}; if they are one, add --rename key="
        # A server has a name and a file, and must count only once.
        sizes = (max(len(names - files), len(names & files)) for names in (cluster, other_cluster))
        if first.origin.known_by == BY_NAME and min(sizes) > 1:
            one_side, other_side = (cut(", ".join(sorted(names))) for names in (cluster, other_cluster))
            return f"the servers {one_side} and the servers {other_side} never name each other. {options}"

        # The remaining doubts concern one file whose lines are told apart by neither a Raft group nor services.
        if one.path != other.path or first.key is not None or (first.origin.service and second.origin.service):
            return ""
        if first.term <= _FIRST_TERM:
            return f"no line links them, and each new cluster begins with that term. {options}"
        if (count := len(self.disputed[None])) > 1:
            return f"no line links them, and {count:,} terms have two leaders, as in a log of two clusters. {options}"
        return ""

    def unlabelled_rival(self) -> tuple[_Line, str] | None:
        """Find a line that names no Raft group, although another server led its term in some group. Return both."""
        groups = sorted({key for key, _ in self._pages if key is not None})
        for line in (line for line in self.firsts if line.found.key is None):
            page_number, offset = divmod(line.found.term, _PAGE_TERMS)
            for group in groups:
                # See `add` for the layout of a page.
                if (page := self._pages.get((group, page_number))) and page[2 * offset]:
                    _, leader, _, _ = self._sources[page[2 * offset] // _LINES_MAX]
                    if leader != line.found.leader:
                        return line, group
        return None

    def _cluster(self, key: str | None, server: str, without: set[str]) -> set[str]:
        """Return the servers that log lines link to `server`, also indirectly, but not through `without`."""
        import networkx as nx  # slow to import, and only logs with two leaders in one term need it

        links = nx.Graph()
        links.add_node(server)
        for (group, name), others in self.servers.items():
            if group == key:
                links.add_edges_from((name, other) for other in others)
        links.remove_nodes_from(without - {server})
        return set(nx.node_connected_component(links, server))


def status_event(index: int, time_ns: int, path: str, found: Elected) -> Op:
    """Return a line of a log as the event that the checker SingleLeader reads."""
    role = "leader" if found.leader == found.node else "follower"
    value = {"role": role, "term": found.term, "leader": found.leader, "atomic": True, "line": f"{path}:{found.line}"}
    return Op(index, time_ns, f"{STATUS}:{found.node}", "ok", STATUS, found.node, found.key, value)


def read_server_logs(
    logs: Mapping[str, Iterable[str]], patterns: Sequence[re.Pattern[str]], naming: Naming
) -> Imported:
    """Return who led which term. A second leader that rests on a guess is a gap, and not a part of the history.

    Args:
        logs: by path, the text of each log in pieces of whole lines.
        patterns: see LeaderLines.

    Raises:
        HistoryError: a log cannot be read, or no line names the leader of a term.
    """
    terms = _Terms()
    counts = Counter(dict.fromkeys(logs, 0))
    writers = writers_of(logs)
    steps = list[LibraryLine]()
    for path, pieces in logs.items():
        lines = LeaderLines(path, writers[path], patterns, naming)
        for elected in (elected for piece in pieces for elected in lines.in_single_lines(piece)):
            terms.add(path, elected)
            counts[path] += 1
        steps += lines.steps

    wins = wins_in(steps)
    for step in wins.found:
        terms.add(step.path, Elected.of(step))
        counts[step.path] += 1
    gaps = [
        f"the log {path} lacks the term or the winner of {count} of the elections that were won: include all lines "
        'with "entering", and join the parts of a log that was split'
        for path, count in wins.unknown.items()
    ]
    log_names = cut(", ".join(logs))
    if not terms.count:
        what = "matches --pattern" if patterns else "gives a term and its leader as etcd's or hashicorp's Raft does"
        raise HistoryError(f"{log_names}: no line {what}", gaps[0] if gaps else _NO_MATCH)

    kept, guesses = _kept(terms, naming, {*writers.values()})
    gaps += [*guesses[:1], *_about_servers(terms, {*writers.values()}, steps)]
    is_labelled = any("key" in pattern.groupindex for pattern in (*patterns, *naming.patterns))
    if not (gaps or is_labelled) and (rival := terms.unlabelled_rival()):
        gaps.append(
            f"{rival[0]} led term {rival[0].found.term}, and so did another server in the Raft group {cut(rival[1])}, "
            f"but the first line names no group. If there are several, {_NAME_GROUPS}; otherwise add --rename key="
        )

    events = [status_event(at, at * APART_NS, *fields) for at, fields in enumerate(kept)]
    matches = cut(", ".join(f"{count:,} in {path}" for path, count in counts.items()), 1_000)
    groups = sorted({key or "one without a name" for key, _ in terms.servers})
    of_groups = f"Raft groups in the lines: {cut(', '.join(groups))}; if that is wrong, add --rename key="
    remarks = (
        f"terms with a leader: {terms.count:,}. Lines that name a leader: {matches}",
        f"servers were told apart by {' and '.join(_KNOWN_BY[source] for source in sorted(terms.known_by))}",
        of_groups if len(groups) > 1 else "all lines are taken to be of one Raft group",
        "the logs must cover all servers of one cluster, and no restart from an empty disk or a backup",
    )
    return Imported(History(events, log_names, timing=UNTIMED), "server-log", remarks=remarks, gaps=(*gaps,))


def _kept(terms: _Terms, naming: Naming, files: set[str]) -> tuple[list[_Line], list[str]]:
    """Return the lines of the history, and a sentence for each term whose second leader rests on a guess."""
    guesses: dict[tuple[str | None, int], str] = {}
    for first, other in terms.rivals:
        if guess := terms.guess_about(first, other, naming, files):
            guesses.setdefault(
                (first.found.key, first.found.term), f"{first} and {other} led term {first.found.term}, but {guess}"
            )
    proved = [line for pair in terms.rivals for line in pair if (line.found.key, line.found.term) not in guesses]
    kept: dict[tuple[str | None, int, str], _Line] = {}
    for line in (*terms.firsts, *proved):
        kept.setdefault((line.found.key, line.found.term, line.found.leader), line)
    return [*kept.values()], [*guesses.values()]


def _about_servers(terms: _Terms, files: set[str], steps: Sequence[LibraryLine]) -> Iterator[str]:
    """Yield a sentence if the logs may hide a second leader behind one name."""
    names = {name for _, name in terms.servers} | {step.address for step in steps if step.address}
    if again := terms.won_again:
        yield (
            f"{again} won term {again.found.term} a second time, so two servers or Raft groups may share that "
            f"name: {ONE_SERVER_EACH}; if one has several servers, give --pattern the group `node`; if there are "
            f"several groups, {_NAME_GROUPS}; if the files are parts of one log, join them"
        )
    elif len(files | {step.writer for step in steps}) > 1:  # the lines have several writers
        if len(named := names - files) == 1 and is_loopback(name := min(named)) and not steps:
            yield f"each leader is called {name}, which may be any server: {ONE_SERVER_EACH}"
    elif len(names) == 1:
        yield (
            "the lines name only one server, so they cannot show a second leader: give one file for each server, or a "
            "--pattern with the group (?P<leader>…)"
        )
