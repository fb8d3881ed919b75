"""The checkers of mutexes that only their owner may release, with and without fencing tokens."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from kingslayer.checkers.failed_writes import failed_calls
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.models.mutex import token_of
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, Rows
from kingslayer.history.history import NEVER_COMPLETES


class OwnerMutex(ObjectChecker):
    """Linearizability of mutexes whose owner is the process that acquired them. Each key is a mutex, free at first.

    Operations: `acquire` and `release`. Their values are ignored. The mutex is not reentrant. If an operation failed,
    it gives no evidence.

    Detects: every history that no such mutex explains. Kinds: "double grant" (to another process, or to the owner
    again), "released without holding".

    Cannot detect: anything about leases that expire, or about other ways in which a lock becomes free without a
    release.

    Cost: O(n log n), for sorting. If a process went on after an operation of unknown outcome (kingslayer retires such a
    process), or if its operations overlap in a file with uncertain times, the general search decides.

    Why it is sound, and exact: a process does one operation after the other, so its acquires and releases must
    alternate. An acquire of unknown outcome is the last operation of its process, so a linearization can leave it out.
    A release of unknown outcome may have taken effect. So a process certainly holds the mutex from the return of an
    acquire to the invocation of its release, or for ever. If two such times overlap, there is no linearization. If none
    do, there is one: each acquire takes effect right before it returns, and each release right after it was invoked.
    """

    model = "owner-mutex"
    fs = ("acquire", "release")
    engine = "tenures of a mutex"
    general = MODELS["owner-mutex"]
    fenced: ClassVar[bool] = False

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a mutex, or None.

        Raises:
            NotEligible: a process went on after an operation of unknown outcome.
            HistoryError: a fencing token is not an integer.
        """
        holds = _holds(item)
        return _first_anomaly(item, holds, _tokens(item, holds) if self.fenced else None)


class FencedMutex(OwnerMutex):
    """Linearizability of mutexes that give a fencing token to each owner, greater than all tokens before.

    Operations: `acquire`, which returns the token, an integer; `release`, whose value is ignored.

    Detects: what OwnerMutex detects, and "tokens went back": a token is not greater than an earlier one.

    Cannot detect: a resource that accepts an old token; anything about leases that expire.

    Cost: as OwnerMutex.

    Why it is sound, and exact: as OwnerMutex. Because the holds do not overlap, they have only one order, and the
    tokens must grow in it. An acquire of unknown outcome can be left out together with its token.
    """

    model = "fenced-mutex"
    general = MODELS["fenced-mutex"]
    fenced = True


@dataclass(frozen=True, slots=True)
class _Holds:
    """The times in which the mutex was certainly held, by their begin.

    Attributes:
        acquire: positions of the acquires.
        begin: where these returned.
        end: where the releases were invoked. NEVER_COMPLETES if there is none.
        unheld: the position of the first release by a process that did not hold the mutex, or -1.
    """

    acquire: Rows
    begin: Rows
    end: Rows
    unheld: int


def _holds(item: Object) -> _Holds:
    """Return the certain holds, by pairing each acquire with the next operation of its process."""
    owner = item.history.columns.process[item.rows]
    order = np.lexsort((item.invoke, owner))
    has_next = np.append(owner[order][1:] == owner[order][:-1], False)
    if np.any(has_next & (item.ret[order] == NEVER_COMPLETES)):
        raise NotEligible("a process invoked another operation after one whose outcome is unknown")
    if np.any(has_next[:-1] & (item.ret[order][:-1] > item.invoke[order][1:])):
        raise NotEligible("operations of one process overlap, because their times are uncertain")

    releases = np.zeros(len(order), bool)
    releases[item.of("release")] = True
    is_release = releases[order]
    certain = item.ret[order] != NEVER_COMPLETES
    held_before = np.append(False, (has_next & ~is_release)[:-1])
    unheld = order[is_release & certain & ~held_before]

    holds = np.flatnonzero(~is_release & certain)
    after = np.minimum(holds + 1, len(order) - 1)
    released = has_next[holds] & is_release[after]
    end = np.where(released, item.invoke[order[after]], NEVER_COMPLETES)
    acquire = order[holds]
    by_begin = np.argsort(item.ret[acquire])
    first_unheld = int(unheld[np.argmin(item.ret[unheld])]) if len(unheld) else -1
    return _Holds(acquire[by_begin], item.ret[acquire[by_begin]], end[by_begin], first_unheld)


def _tokens(item: Object, holds: _Holds) -> list[int]:
    """Return the token of each hold."""
    tokens = item.values(item.answered[holds.acquire])
    if not {int}.issuperset(map(type, tokens)):  # let `token_of` raise the error
        return [token_of(item.completion(at)) for at in holds.acquire.tolist()]
    return tokens


def _first_anomaly(item: Object, holds: _Holds, tokens: Sequence[int] | None) -> Finding | None:
    """Return the earliest of these: a release without a hold, a token that did not grow, or a double grant."""
    begin = holds.begin
    overlaps = np.flatnonzero(begin[1:] < np.maximum.accumulate(holds.end)[:-1]) + 1
    # Both are numbers of holds, or len(begin) if there is no such hold.
    overlap_at = int(overlaps[0]) if len(overlaps) else len(begin)
    bad_token_at = _back(tokens) if tokens else len(begin)

    rows = [*begin.tolist(), NEVER_COMPLETES]
    if holds.unheld >= 0 and item.ret[holds.unheld] < rows[min(overlap_at, bad_token_at, len(begin))]:
        return _released_unheld(item, holds.unheld)
    if tokens and bad_token_at <= overlap_at and bad_token_at < len(begin):
        earlier = np.flatnonzero(begin[:bad_token_at] < item.invoke[holds.acquire[bad_token_at]]).tolist()
        not_smaller = [at for at in earlier if tokens[at] >= tokens[bad_token_at]]
        if not_smaller or bad_token_at < overlap_at:  # proved by two tokens alone, or else by tokens and time
            return _went_back(item, holds, tokens, not_smaller[-1] if not_smaller else bad_token_at - 1, bad_token_at)
    if overlap_at == len(begin):
        return None
    holder_at = int(np.argmax(holds.end[:overlap_at]))
    return _double_grant(item, holds, tokens, holder_at, overlap_at)


def _earlier_releases(item: Object, at: int) -> Rows:
    """Return the releases of the same process before an operation that succeeded.

    If one of them were left out of a witness, it might take effect later than it did, and end a hold that it did not.
    """
    releases = item.of("release", certain=True)
    owner = item.history.columns.process[item.rows]
    chosen: Rows = releases[(owner[releases] == owner[at]) & (item.invoke[releases] < item.invoke[at])]
    return chosen


def _proof(item: Object, holds: _Holds, tokens: Sequence[int] | None, first: int, second: int) -> list[int]:
    """Return the operations that prove that two holds contradict each other.

    Args:
        item: the mutex.
        holds: all of them.
        tokens: the fencing tokens of the holds, if there are any.
        first: the number of one hold.
        second: the number of the other.

    Returns:
        Positions: the two acquires, and the earlier releases by which one hold might otherwise have ended before the
        other began. They are not needed if the tokens or the times forbid that order anyway.
    """
    first_acquire = int(holds.acquire[first])
    second_acquire = int(holds.acquire[second])
    releases = []
    if tokens is None or tokens[first] < tokens[second]:
        releases.append(_earlier_releases(item, first_acquire))
    if item.invoke[second_acquire] < item.ret[first_acquire] and (tokens is None or tokens[second] < tokens[first]):
        releases.append(_earlier_releases(item, second_acquire))
    return sorted({first_acquire, second_acquire, *(int(at) for part in releases for at in part)})


def _double_grant(item: Object, holds: _Holds, tokens: Sequence[int] | None, holder: int, second: int) -> Finding:
    """Return the anomaly that the hold number `second` began during the hold number `holder`."""
    first_acquire, second_acquire = (int(holds.acquire[at]) for at in (holder, second))
    before, end = item.moments(item.completion(first_acquire), item.completion(second_acquire))
    owner = item.invocation(first_acquire).process
    failed = [
        *failed_calls(
            item.history, "release", item.key, range(item.ret[first_acquire], item.ret[second_acquire]), owner
        )
    ]
    summary = f"{item.did(second_acquire)}{end}, but {item.did(first_acquire)} earlier{before} and had not "
    summary += "released it" if failed else "asked to release it"
    return item.finding("double grant", summary, _proof(item, holds, tokens, holder, second), failed=failed)


def _released_unheld(item: Object, release: int) -> Finding:
    """Return the anomaly of a release by a process that did not hold the mutex."""
    (end,) = item.moments(item.completion(release))
    earlier = _earlier_releases(item, release)
    why = "had not acquired it" + (" since its last release" if len(earlier) else "")
    summary = f"{item.did(release)}{end}, but {item.process(release)} {why}"
    since = item.ret[earlier[-1]] if len(earlier) else 0
    owner = item.invocation(release).process
    failed = failed_calls(item.history, "acquire", item.key, range(since, item.invoke[release]), owner)
    return item.finding("released without holding", summary, [*earlier.tolist(), release], failed=failed)


def _back(tokens: Sequence[int]) -> int:
    """Return the number of the first token that is not greater than the one before, or the number of all tokens."""
    pairs = zip(tokens[1:], tokens, strict=False)
    return next((at for at, (token, before) in enumerate(pairs, 1) if token <= before), len(tokens))


def _went_back(item: Object, holds: _Holds, tokens: Sequence[int], first: int, second: int) -> Finding:
    """Return the anomaly that the hold number `second` got no greater token than the earlier hold `first`."""
    first_acquire, second_acquire = (int(holds.acquire[at]) for at in (first, second))
    before, end = item.moments(item.completion(first_acquire), item.completion(second_acquire))
    summary = f"{item.did(second_acquire)}{end}, but {item.did(first_acquire)} earlier{before}, and tokens must grow"
    return item.finding("tokens went back", summary, _proof(item, holds, tokens, first, second))
