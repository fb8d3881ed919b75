"""Says how much of an application's log the certain holds cover, and shows what happened in the rest."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from kingslayer.addons.histories.checkers.logged_holds import LoggedHold
from kingslayer.checkers.locks.hold import conflicts
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.text.time_format import UNTIMED


class _Belief(NamedTuple):
    """The time from a grant until its client logged the end."""

    since_ns: int
    until_ns: int
    hold: LoggedHold


class Cover:
    """Adds up the holds of all keys.

    Attributes:
        certain: how many holds are longer than the uncertainty of their times.
        overlaps: pairs of holds, at most one for each key. The end of the first was logged after the second was
            granted.
    """

    def __init__(self) -> None:
        self.certain = 0
        self.overlaps: list[tuple[LoggedHold, LoggedHold]] = []
        self._since: list[int] = []
        self._until: list[int] = []
        self._outlived_ns: list[int] = []
        self._unended = 0

    def add(self, holds: Sequence[LoggedHold]) -> bool:
        """Add the holds of one key. Return whether one of them begins before an earlier one is certainly over."""
        latest_end_ns = -NEVER_COMPLETES
        outlived_before = len(self._outlived_ns)
        may_conflict = False
        for hold in holds:
            since_ns = hold.grant.end_ns
            until_ns = hold.until_ns
            ending = hold.ending
            may_conflict |= since_ns < latest_end_ns
            if until_ns > latest_end_ns:
                latest_end_ns = until_ns

            self.certain += since_ns < until_ns
            self._since.append(hold.grant.invocation.time)
            self._until.append(min(until_ns, ending.invocation.time) if ending else until_ns)
            if not ending:
                can_expire = hold.expiry_ns < NEVER_COMPLETES
                self._unended += can_expire
            elif ending.invocation.time > hold.expiry_ns:
                self._outlived_ns.append(ending.invocation.time - hold.expiry_ns)

        # A hold that outlived its time to live may overlap another one, by what the clients logged.
        if len(self._outlived_ns) > outlived_before:
            beliefs = [_Belief(hold.since_ns, _believed_ns(hold), hold) for hold in holds]
            if pair := next(conflicts(beliefs), None):
                self.overlaps.append((pair[0].hold, pair[1].hold))
        return may_conflict

    def share(self, history: History) -> str:
        """Return a sentence that says for how long some hold was certain; "" for a history without times."""
        if history.timing is UNTIMED or not self._since:
            return ""
        first_ns = history.events[0].time
        last_ns = history.events[-1].time
        order = np.argsort(self._since)
        since = np.array(self._since)[order]
        until = np.minimum(np.array(self._until)[order], last_ns)
        # Start each hold after all earlier ones have ended, so that overlaps count once.
        begins = np.maximum(since, np.append(first_ns, np.maximum.accumulate(until)[:-1]))
        covered_ns = int(np.maximum(until - begins, 0).sum())
        covered, whole = history.clock.texts(covered_ns, last_ns - first_ns)
        return f" They cover {covered} of the {whole} that the history spans."

    def notes(self, history: History) -> list[str]:
        """Return a note on the holds that were checked only until they may have expired."""
        clauses = []
        if self._outlived_ns:
            (total,) = history.clock.texts(sum(self._outlived_ns))
            clauses.append(f"holds that outlived their time to live: {len(self._outlived_ns):,}, by {total} in all")
        if self._unended:
            clauses.append(f"holds without a logged end: {self._unended:,}")
        hint = "Each was checked only until it may have expired. If the holders renew, include those records"
        return [f"{'; '.join(clauses)}. {hint}"] if clauses else []


def _believed_ns(hold: LoggedHold) -> int:
    """Return until when a client believed that it had a hold."""
    return hold.ending.begin_ns if hold.ending else hold.until_ns
