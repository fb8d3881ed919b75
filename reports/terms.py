"""The leaders of each term, and who saw them: of the cluster, and of elections among clients."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.history.history import History
from kingslayer.history.leaders import term_leaders
from kingslayer.history.restores import restores_in
from kingslayer.reports import words

ROWS_MAX: Final = 300
_OBSERVERS_MAX: Final = 8


@dataclass(frozen=True, slots=True)
class LeaderTerm:
    """One leader of one term.

    Attributes:
        election: name of the election; "" for the leader of the cluster.
        term, leader: number of the term, and name of its leader.
        first_ns, last_ns: when the leader was first and last seen.
        observers: the nodes and clients that saw it.
        twice: the term has another leader as well.
    """

    election: str
    term: int
    leader: str
    first_ns: int
    last_ns: int
    observers: str
    twice: bool


def terms(history: History) -> tuple[LeaderTerm, ...]:
    """Return a row for each leader of each term, at most ROWS_MAX. Empty if a status is malformed."""
    try:
        all_terms = term_leaders(history)
    except HistoryError:  # checkers report the error
        return ()
    elections = ["" if term.election is None else words.key_text(term.election) for term in all_terms]
    leader_counts = Counter((name, term.term) for name, term in zip(elections, all_terms, strict=True))
    # A restore may begin the terms anew. The checker compares the leaders of each era.
    has_restore = bool(restores_in(history.non_client_events))
    return tuple(
        LeaderTerm(
            election=name,
            term=term.term,
            leader=words.cut(term.leader),
            first_ns=term.first_ns,
            last_ns=term.last_ns,
            observers=_observers(term.observers),
            twice=leader_counts[name, term.term] > 1 and not has_restore,
        )
        for name, term in list(zip(elections, all_terms, strict=True))[:ROWS_MAX]
    )


def _observers(names: tuple[str, ...]) -> str:
    shown = ", ".join(words.cut(name) for name in names[:_OBSERVERS_MAX])
    more = len(names) - _OBSERVERS_MAX
    return f"{shown} and {more} more" if more > 0 else shown
