"""Finds who won which term in the lines of hashicorp/raft, in whatever order and files they come.

No line of that library has both. "entering candidate state" has the address and the term, "election won" may have the
term, and "entering leader state" has the address.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from kingslayer.formats.line_origins import Origin, is_loopback
from kingslayer.formats.times import TIME_OF_DAY, read_time

KINDS: Final = ("follower", "candidate", "won", "leader")
"""The steps of a server, in the order in which they follow one another."""


class LibraryLine(NamedTuple):
    """One line of the library.

    Attributes:
        kind: one of KINDS.
        writer: who wrote it, as far as its file or its prefix says.
        address: what the server calls itself; "" if the line does not say.
        stamp: its timestamp, as it is written.
    """

    path: str
    line: int
    kind: str
    key: str | None
    writer: str
    address: str
    term: int | None
    stamp: str
    origin: Origin


class Wins(NamedTuple):
    """The steps that are wins, each with its term. `unknown` counts by file those whose term or winner is missing."""

    found: list[LibraryLine]
    unknown: Counter[str]


def wins_in(steps: Sequence[LibraryLine], *, is_in_order: bool = False) -> Wins:
    """Return the elections that were won.

    Args:
        is_in_order: the steps are in the order in which they happened, whatever their times say.
    """
    addresses: dict[tuple[str | None, str], set[str]] = defaultdict(set)
    for step in (step for step in steps if step.address):
        addresses[step.key, step.writer].add(step.address)

    # Assign each line to the server that wrote it.
    servers: dict[tuple[str | None, str, str], list[LibraryLine]] = defaultdict(list)
    shared: dict[tuple[str | None, int, str], LibraryLine] = {}  # "election won" in a log of several servers
    for step in steps:
        writer_addresses = addresses[step.key, step.writer]
        if address := step.address or (next(iter(writer_addresses)) if len(writer_addresses) == 1 else ""):
            host = step.writer if is_loopback(address) else ""
            servers[step.key, address, host].append(step._replace(address=address))
        elif not writer_addresses:
            servers[step.key, "", step.writer].append(step)
        elif step.kind == "won" and step.term is not None:
            shared[step.key, step.term, step.stamp] = step

    # A win names its term, or takes the term of the candidacy before it.
    won = {(step.key, step.term) for step in steps if step.kind == "won"}
    keys_with_terms = {key for key, term in won if (key, None) not in won}
    wins = Wins([], Counter())
    for server_steps in servers.values():
        explicit = [step for step in server_steps if step.kind == "won" and step.term is not None]
        terms = {step.term for step in explicit}
        inferred = (step for moments in _orders(server_steps, is_in_order) for step in _after_candidacies(moments))
        additional = [step for step in inferred if step.term not in terms]
        server_wins = explicit + [
            step for step in additional if (step.key, step.term) in won or step.key not in keys_with_terms
        ]
        wins.found.extend(server_wins)
        logged_count = max(_count([step for step in server_steps if step.kind == kind]) for kind in ("won", "leader"))
        wins.unknown[server_steps[0].path] += max(logged_count - _count(server_wins), 0)

    # A win in a shared log is unknown if no identified winner accounts for it.
    winners = Counter((key, term) for key, term, _ in {(step.key, step.term, step.address) for step in wins.found})
    for step in shared.values():
        winners[step.key, step.term] -= 1
        wins.unknown[step.path] += winners[step.key, step.term] < 0
    return wins._replace(unknown=+wins.unknown)  # the unary plus drops counts of 0


def _count(steps: Sequence[LibraryLine]) -> int:
    """Return the number of different lines. Logs that overlap have some twice."""
    return len({(step.stamp, step.term) if step.stamp else (step.path, step.line) for step in steps})


def _orders(steps: list[LibraryLine], is_in_order: bool) -> Iterator[list[list[LibraryLine]]]:
    """Yield timelines of a server's steps. A timeline lists groups of simultaneous steps, the oldest first.

    If the timestamps give a usable order, there is one timeline. Otherwise each file is a timeline.
    """
    if not is_in_order:
        times = {stamp: read_time(stamp) or (0, "") for stamp in {step.stamp for step in steps}}
        forms = {form for _, form in times.values()}
        by_time = sorted(steps, key=lambda step: (times[step.stamp], KINDS.index(step.kind), step.term or 0))
        # Timestamps are usable if all have one readable form with a date, and terms never fall in their order.
        if len(forms) == 1 and forms.isdisjoint(("", TIME_OF_DAY)) and _terms(by_time) == sorted(_terms(by_time)):
            yield [[*moment] for _, moment in groupby(by_time, lambda step: times[step.stamp])]
            return

    for _, lines in groupby(steps, lambda step: step.path):
        file_steps = [*lines]
        # A file may have its newest line first. Rising terms and the usual order of steps vote against that.
        transitions = Counter(pairwise(step.kind for step in file_steps))
        forward_votes = sum((term < other) - (other < term) for term, other in pairwise(_terms(file_steps)))
        forward_votes += sum(
            transitions[pair] - transitions[pair[::-1]] for pair in (("candidate", "won"), ("won", "leader"))
        )
        yield [[step] for step in (file_steps if is_in_order or forward_votes >= 0 else file_steps[::-1])]


def _terms(steps: Sequence[LibraryLine]) -> list[int]:
    """Return the terms of the candidacies among these steps."""
    return [step.term for step in steps if step.kind == "candidate" and step.term is not None]


def _after_candidacies(moments: Sequence[Sequence[LibraryLine]]) -> Iterator[LibraryLine]:
    """Yield each win with the term of the candidacy before it. The steps of one moment have no known order."""
    candidacy_term = None
    for moment in moments:
        kinds = {step.kind for step in moment}
        terms = {*_terms(moment)}
        if "candidate" in kinds:
            # If the server also stepped down in this moment, a win may belong to either of several candidacies.
            is_unclear = "follower" in kinds and (len(terms | {candidacy_term} - {None}) > 1)
            candidacy_term = None if is_unclear and kinds & {"won", "leader"} else max(terms, default=None)
        if win := next((step for step in moment if step.kind in ("won", "leader")), None):
            if candidacy_term is not None and win.term in (None, candidacy_term):
                yield win._replace(term=candidacy_term)
            candidacy_term = None
        elif "follower" in kinds and "candidate" not in kinds:
            candidacy_term = None
