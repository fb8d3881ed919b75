"""The checker of watches: it compares what they delivered with what clients wrote, and with each other."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kingslayer.checkers.findings import verdict_of
from kingslayer.checkers.watches import rules
from kingslayer.checkers.watches.known_changes import KnownChanges
from kingslayer.checkers.watches.operations import WatchHistory, read
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

ENGINE: Final = "changes by revision"


class WatchChecker:
    """A watch of a prefix delivers every change once, in the order of the revisions, without a gap.

    Operations:

    - `put` with a key and a value, whose ok completion has {"value", "revision"}.
    - `delete` with a key, whose ok completion has {"revision"}, null where the key did not exist.
    - `revision`, which returns the newest revision.
    - `compact` with the first revision that the service keeps.
    - `watch` with a prefix as key and {"start"}, null for a watch from now. Its ok completion has {"changes":
      [[revision, key, value], …]} in the order of their arrival, where the value of a deletion is null, and "late", the
      changes that came after the watch was cancelled. A change without a value is one whose value the watch does not
      deliver. A watch that failed and `observed` a revision was refused because its start is compacted. One that
      `observed` "now" was refused because the service only has watches from now. One that `observed` {"from"} was
      refused by a service that may drop old changes at any time, which is never an anomaly. "progress" has the
      progress notifications: [[number of changes before it, revision], …].

    Detects:

    - "out of order", "delivered twice", "before its start", "of another prefix", "after its cancel".
    - "missed change": a watch did not deliver a change between its start and its last change, although the change was
      acknowledged, or another watch delivered it. So a watch that starts where another one ended skips nothing.
    - A progress notification counts as the last change of its revision: a change up to it that comes later is "out of
      order", and one that never comes is a "missed change".
    - "wrong value": a watch delivered another value than the one put at that revision. "watches disagree".
    - "change never made": nobody wrote the change, or not before it was delivered, or it has another revision.
    - "revision went back": a later write or look has no greater revision. "revision given twice".
    - "refused without compaction".

    Cannot detect: a watch that is late or silent forever, because what follows its last change proves nothing. Several
    keys may change at one revision, so at the revision of its last change only what the watch delivered counts. The
    same holds for the first revision of a watch from now. Compacted revisions count only for watches that began there.
    Where a watch delivers no values, no values are compared, and a reason says so. Another reason says where all
    watches had to begin now.

    Cost: O(n log n) in operations and delivered changes.

    Why it is sound:

    - The service gives each revision to one step, and the steps happen in the order of their revisions. So whatever
      returned before a write began has a smaller revision.
    - A write certainly happened at a revision if it was acknowledged there, or if a watch delivered a change that this
      write alone explains. A write of unknown outcome may have happened at any revision, or never.
    - A watch must deliver every change of its prefix from its start up to the last change that it delivered. So a
      change in that range that certainly happened and was not delivered is a gap. A progress notification extends the
      range to its revision, because it promises that no change up to that revision is still to come.
    - The service may refuse a start only if a compaction beyond it may have happened by then. It may refuse "now" if
      any compaction may have happened, because the node may be behind.
    """

    name = "watch"

    def check(self, history: History) -> Verdict:
        """Decide; report at most one anomaly of each kind for one watch.

        Raises:
            HistoryError: an operation's value is not as described, or the history's events do not pair.
        """
        watches = read(history)
        known = KnownChanges(watches)
        found = [
            *rules.in_order(watches),
            *rules.as_asked(watches),
            *known.findings,
            *rules.without_gaps(watches, known),
            *rules.true_progress(watches, known),
            *rules.until_cancelled(watches),
            *rules.refused_for_a_reason(watches),
            *rules.revisions_grow(watches, known),
        ]
        proved = "Each watch delivered every change once, in the order of the revisions and without a gap."
        situations = {"delivered_changes": len(watches.deliveries.watch)}
        return verdict_of(
            self.name, found, engine=ENGINE, proved=proved, reasons=_unchecked(watches), situations=situations
        )


def _unchecked(watches: WatchHistory) -> Iterator[str]:
    """Yield what could not be checked, because the service promises less."""
    if not watches.with_values:
        yield "Values were not compared, because the watches deliver only the keys that changed."
    if watches.expired:
        yield "Watches that were refused as too old were not judged: the service may drop old changes at any time."
    if watches.from_now:
        because = "because the service keeps no past changes"
        yield f"Every watch began now, {because}. So changes between two watches were not checked."
