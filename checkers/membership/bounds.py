"""Bounds on when members joined and left, and on when each list of members was true. Empty bounds are an anomaly.

A member joins once and leaves once, because whoever joins again gets another id. Each list was true at one moment. The
search keeps a lower and an upper bound for each of these moments, as places in History.events, and narrows them:

1. A list that shows a member was true after the member joined and before it left.
2. A list that does not show a member was true before the member joined or after it left. If the bounds exclude one of
   the two, it was the other.
3. A node's own list was true no earlier than any list that the node had shown before.

Each bound keeps its reason, which is the operations that it follows from. If the bounds leave no moment for a list,
then the reasons of its two bounds prove together that it was never true.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

Places = NDArray[np.int64]
Chosen = NDArray[np.bool_]

FOREVER: Final = 1 << 60
"""The place of what never happens. The place of an event is its index in History.events."""

ROUNDS_MAX: Final = 50
"""The search may stop at any time: everything that it concluded so far is true."""


class Reason(NamedTuple):
    """Why a bound of a list is where it is.

    Attributes:
        kind: the list's own invocation or completion; that it shows a member, or does not; another list of its node.
        id: the number of that member; None for "itself".
        rows: the operations that the bound follows from, as rows of History.columns.
    """

    kind: Literal["itself", "shown", "not shown", "same node"]
    id: int | None
    rows: frozenset[int]


ITSELF: Final = Reason("itself", None, frozenset())


@dataclass(slots=True)
class Bounds:
    """Something happened after `low` and before `high`, as these operations show."""

    low: int
    high: int
    low_rows: frozenset[int] = frozenset()
    high_rows: frozenset[int] = frozenset()


@dataclass(slots=True)
class MemberBounds:
    """When a member joined, and when it left."""

    id: int
    joined: Bounds
    left: Bounds


class Contradiction(NamedTuple):
    """A list that was never true: its place among the lists, and the reasons of its two bounds."""

    view: int
    low: Reason
    high: Reason


def _first(which: Chosen, ret: Places) -> int | None:
    """Return which of these lists was complete first."""
    return int(np.argmin(np.where(which, ret, FOREVER + 1))) if which.any() else None


class ViewBounds:
    """Bounds on the moments at which lists of members were true.

    Args:
        rows: int64[n], the operations that returned the lists, as rows of History.columns.
        low, high: int64[n], the first bounds, as places.
        shown: int64[n], the number of each list's content.
        contents: bool[ids, contents], which members are in which.
        nodes: for each node whose own lists never go back, the positions of these lists in `rows`, with the places of
            their invocations and completions.
    """

    def __init__(
        self,
        rows: Places,
        low: Places,
        high: Places,
        shown: Places,
        contents: Chosen,
        nodes: Sequence[tuple[Places, Places, Places]],
    ) -> None:
        self._rows = rows
        self._shown = shown
        self._contents = contents
        self._nodes = nodes
        self._first_bounds = (low, high)
        self._low = low.copy()
        self._high = high.copy()
        self._reasons = [ITSELF]
        self._low_reason = np.zeros(len(rows), np.int64)
        self._high_reason = np.zeros(len(rows), np.int64)
        self._narrowed = False

    def narrow(self, members: Sequence[MemberBounds]) -> Contradiction | None:
        """Narrow all bounds until nothing more follows; return the first list that was never true.

        Args:
            members: the members to consider; their bounds are narrowed, too.
        """
        for _ in range(ROUNDS_MAX):
            self._narrowed = False
            for member in members:
                self._bound_views(member)
                if contradiction := self._contradiction():
                    return contradiction
                self._bound_member(member)
                self._bound_by_absence(member)
                for node in self._nodes:
                    self._left_before(member, *node)
            for node in self._nodes:
                self._never_back(*node)
            if contradiction := self._contradiction():
                return contradiction
            if not self._narrowed:
                return None
        return None

    def _bound_views(self, member: MemberBounds) -> None:
        """Narrow the bounds of the lists that show a member: they were true after it joined and before it left."""
        shows = self._contents[member.id][self._shown]
        self._after(shows, member.joined.low, Reason("shown", member.id, member.joined.low_rows))
        self._before(shows, member.left.high, Reason("shown", member.id, member.left.high_rows))

    def _bound_member(self, member: MemberBounds) -> None:
        """Narrow the bounds of a member: it joined before each list that shows it was true, and left afterwards."""
        shows = self._contents[member.id][self._shown]
        if shows.any():
            self._happened_before(member.joined, shows)
            self._happened_after(member.left, shows)

    def _bound_by_absence(self, member: MemberBounds) -> None:
        """Narrow the bounds by the lists that lack a member: each was true before it joined, or after it left."""
        lacks = ~self._contents[member.id][self._shown]
        after_leave = lacks & (self._low >= member.joined.high)
        if after_leave.any():
            reason = Reason("not shown", member.id, member.joined.high_rows | member.left.low_rows)
            self._after(after_leave, member.left.low, reason, with_low=True)
            self._happened_before(member.left, after_leave, member.joined.high_rows, with_low=True)
        before_join = lacks & (self._high <= member.left.low)
        if before_join.any():
            reason = Reason("not shown", member.id, member.left.low_rows | member.joined.high_rows)
            self._before(before_join, member.joined.high, reason, with_high=True)
            self._happened_after(member.joined, before_join, member.left.low_rows, with_high=True)

    def _left_before(self, member: MemberBounds, views: Places, invoke: Places, ret: Places) -> None:
        """If a node showed a member and later does not, the member has left, and no later list of the node shows it.

        This holds wherever the moments of these lists are. Bounds alone do not say it, because a node's own list may be
        old.
        """
        shows = self._contents[member.id][self._shown[views]]
        first_shown = _first(shows, ret)
        if first_shown is None or shows.all():
            return
        gone = ~shows & (invoke > ret[first_shown])
        if not gone.any():
            return

        which = np.zeros(len(self._rows), np.bool_)
        which[views[gone]] = True
        rows = frozenset((int(self._rows[views[first_shown]]),))
        self._after(which, member.left.low, Reason("same node", member.id, rows | member.left.low_rows))
        self._happened_before(member.left, which, rows)

        first_gone = _first(gone, ret)
        shown_again = shows & (invoke > ret[first_gone])
        if shown_again.any():
            which[:] = False
            which[views[shown_again]] = True
            # The lower bound FOREVER leaves these lists no moment, so they become a contradiction.
            self._after(which, FOREVER, Reason("same node", member.id, rows | {int(self._rows[views[first_gone]])}))

    def _never_back(self, views: Places, invoke: Places, ret: Places) -> None:
        """Raise the lower bounds of a node's own lists: none is older than a list that the node had shown before."""
        # The source of a list has the highest lower bound among the lists that returned before its invocation.
        order = np.argsort(ret)
        low = self._low[views][order]
        low_so_far = np.maximum.accumulate(low)
        highest_at = np.maximum.accumulate(np.where(low == low_so_far, np.arange(len(low)), 0))
        last_returned = np.searchsorted(ret[order], invoke) - 1
        sources = views[order[highest_at[np.maximum(last_returned, 0)]]]

        for at in np.flatnonzero((last_returned >= 0) & (self._low[sources] > self._low[views])).tolist():
            reason = self._reason(self._low_reason, int(sources[at]))
            self._low_reason[views[at]] = self._add(reason._replace(kind="same node"))
            self._low[views[at]] = self._low[sources[at]]
            self._narrowed = True

    def _after(self, which: Chosen, low: int, reason: Reason, *, with_low: bool = False) -> None:
        """Raise the lower bounds of the chosen lists. With `with_low`, the new reason includes the old one."""
        which = which & (self._low < low)
        for at, number in self._explain(which, reason, self._low_reason if with_low else None):
            self._low_reason[at] = number
        self._low[which] = low

    def _before(self, which: Chosen, high: int, reason: Reason, *, with_high: bool = False) -> None:
        """Lower the upper bounds of the chosen lists. With `with_high`, the new reason includes the old one."""
        which = which & (self._high > high)
        for at, number in self._explain(which, reason, self._high_reason if with_high else None):
            self._high_reason[at] = number
        self._high[which] = high

    def _explain(self, which: Chosen, reason: Reason, old_reasons: Places | None) -> Iterator[tuple[Any, int]]:
        """Store `reason`, joined with each list's old reason if given. Yield (mask of lists, number of reason)."""
        if not which.any():
            return
        self._narrowed = True
        if old_reasons is None:
            yield which, self._add(reason)
            return
        numbers = old_reasons.copy()
        for number in np.unique(numbers[which]).tolist():
            yield which & (numbers == number), self._add(reason._replace(rows=reason.rows | self._reasons[number].rows))

    def _happened_before(
        self, bounds: Bounds, which: Chosen, rows: frozenset[int] = frozenset(), *, with_low: bool = False
    ) -> None:
        """Lower the upper bound of a join or a leave to the earliest upper bound of the chosen lists."""
        at = int(np.argmin(np.where(which, self._high, np.iinfo(np.int64).max)))
        if self._high[at] < bounds.high:
            low_rows = self._reason(self._low_reason, at).rows if with_low else frozenset()
            bounds.high = int(self._high[at])
            bounds.high_rows = self._reason(self._high_reason, at).rows | rows | low_rows
            self._narrowed = True

    def _happened_after(
        self, bounds: Bounds, which: Chosen, rows: frozenset[int] = frozenset(), *, with_high: bool = False
    ) -> None:
        """Raise the lower bound of a join or a leave to the latest lower bound of the chosen lists."""
        at = int(np.argmax(np.where(which, self._low, np.iinfo(np.int64).min)))
        if self._low[at] > bounds.low:
            high_rows = self._reason(self._high_reason, at).rows if with_high else frozenset()
            bounds.low = int(self._low[at])
            bounds.low_rows = self._reason(self._low_reason, at).rows | rows | high_rows
            self._narrowed = True

    def _reason(self, numbers: Places, at: int) -> Reason:
        """Return the reason of a bound of one list, with that list itself."""
        reason = self._reasons[int(numbers[at])]
        return reason._replace(rows=reason.rows | {int(self._rows[at])})

    def _add(self, reason: Reason) -> int:
        """Store a reason, and return its number."""
        self._reasons.append(reason)
        return len(self._reasons) - 1

    def _contradiction(self) -> Contradiction | None:
        """Return the first list whose bounds leave no moment."""
        impossible = np.flatnonzero(self._low >= self._high)
        if not len(impossible):
            return None
        at = int(impossible[np.argmin(self._rows[impossible])])
        low = self._reason(self._low_reason, at)
        high = self._reason(self._high_reason, at)
        itself = ITSELF._replace(rows=frozenset((int(self._rows[at]),)))
        # If the list's initial low or high bound already conflicts with the other bound, one reason is enough.
        if self._first_bounds[0][at] >= self._high[at]:
            low = itself
        elif self._low[at] >= self._first_bounds[1][at]:
            high = itself
        return Contradiction(at, low, high)
