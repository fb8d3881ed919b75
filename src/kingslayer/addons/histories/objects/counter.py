"""The checkers of counters: the bounds of each read, and linearizability."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from kingslayer.checkers._kernels import turns
from kingslayer.checkers.failed_writes import failed_calls
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Operations
from kingslayer.checkers.linearizability.shrink import smallest
from kingslayer.checkers.linearizability.witness import part_of
from kingslayer.checkers.models import MODELS, ModelOp
from kingslayer.checkers.models.model import unreadable
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, Rows
from kingslayer.checkers.words import NOT_SMALLEST
from kingslayer.history.history import NEVER_COMPLETES

KIND: Final = "counter out of bounds"
_MAX_SUM: Final = 2**62
_FEW: Final = 6  # additions that a proof leaves out and that are shown beside it
_ADDITION: Final = -1  # in place of the value that a read returned


class CounterBounds(ObjectChecker):
    """The bounds of each read of a counter. Each key is a counter that starts at 0.

    Operations: `add` with an integer, which may be negative; `read`, which returns an integer. A read of unknown
    outcome gives no evidence.

    Detects: "counter out of bounds": a read whose value no choice of additions explains. The additions that returned
    before the read began are included, those that began after it returned are not, and each other one may be.

    Cannot detect: reads that contradict each other, such as a counter that goes back within its bounds; a value between
    the bounds that no subset of the additions makes, such as 3 with two open additions of 2. `Counter` detects both.

    Cost: O(n log n), for sorting.

    Why it is sound: in every linearization, a read returns a sum of additions that includes those that returned before
    it, and none that began after it. The bounds are the least and the greatest such sum.
    """

    name = "counter bounds"
    model = "counter-bounds"
    fs = ("add", "read")
    engine = "counter bounds"
    proved = "Each read of a counter is within the bounds that the additions set."

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first read that is out of bounds, or None.

        Raises:
            NotEligible: the numbers are too large.
            HistoryError: a value is not an integer.
        """
        counted = _counted(item)
        proof = _out_of_bounds(item, counted)
        return None if proof is None else _beyond(item, counted, proof)


class Counter(ObjectChecker):
    """Linearizability of counters. Each key is a counter that starts at 0.

    Operations: as CounterBounds.

    Detects: every history that no counter explains: a read out of bounds, or reads that contradict each other or the
    additions between them. Kind: "counter out of bounds".

    Cannot detect: what no read saw.

    Cost: O(n c) for c clients. A witness is long if the proof has to count many additions. If the additions are of
    different size and every read is within its bounds, the general search decides, because that problem is NP-hard
    (subset sum). The general search also looks for a smaller witness of a read that is out of bounds. If it cannot
    decide a sum in time, the witness keeps the operation.

    Why it is sound, and exact: the bounds are necessary (see CounterBounds). For additions of equal size, see
    checkers/_kernels/turns.py.
    """

    model = "counter"
    fs = ("add", "read")
    engine = "counter of equal steps"
    general = MODELS["counter"]

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a counter, or None.

        Raises:
            NotEligible: the additions are of different size and all reads are within bounds, or numbers are too large.
            HistoryError: a value is not an integer.
        """
        counted = _counted(item)
        step = int(counted.deltas[0]) if len(counted.deltas) else 1
        has_equal_steps = step != 0 and not np.any(counted.deltas != step)
        finding = _no_multiple(item, counted, step) if has_equal_steps else None
        if finding is not None:
            return finding

        proof = _out_of_bounds(item, counted)
        if proof is not None and has_equal_steps:
            return _beyond(item, counted, proof)
        if proof is not None:
            return _smaller(item, counted, proof, budget())
        if has_equal_steps:
            return _equal_steps(item, counted, step, budget)
        raise NotEligible("the add operations do not all add the same amount")


@dataclass(frozen=True, slots=True)
class _Counted:
    """The additions to a counter, and the reads that returned.

    Attributes:
        adds, reads: positions.
        deltas, sums: what was added, and what was read.
    """

    adds: Rows
    deltas: Rows
    reads: Rows
    sums: Rows


def _counted(item: Object) -> _Counted:
    """Return the additions and the reads of a counter as arrays. All values must be integers that cannot overflow."""
    adds = item.of("add")
    reads = item.of("read", certain=True)
    deltas = item.values(item.asked[adds])
    sums = item.values(item.answered[reads])
    for values, event, positions in ((deltas, item.invocation, adds), (sums, item.completion, reads)):
        for at, value in enumerate(values):
            if type(value) is not int:
                raise unreadable(event(int(positions[at])), "an integer")
    try:
        counted = _Counted(adds, np.array(deltas, np.int64), reads, np.array(sums, np.int64))
    except OverflowError as error:
        raise NotEligible("a value does not fit into a 64-bit integer") from error
    if sum(map(abs, deltas)) >= _MAX_SUM:
        raise NotEligible("the added amounts total 2**62 or more, which could overflow")
    return counted


def _out_of_bounds(item: Object, counted: _Counted) -> list[int] | None:
    """Return a proof that some read is out of bounds, or None: that read, and the fewest additions that are enough."""
    begin = item.invoke[counted.reads]
    end = item.ret[counted.reads]
    low, high = (_bound(item, counted, sign, begin, end) for sign in (1, -1))
    bad = np.flatnonzero((counted.sums < low) | (counted.sums > high))
    if not len(bad):
        return None

    first_bad = int(bad[np.argmin(end[bad])])
    sign = 1 if counted.sums[first_bad] < low[first_bad] else -1

    # Allow every addition that loosens the broken bound. Then add those that tighten it, the largest first.
    tightens = counted.deltas * sign > 0
    slack = int(counted.deltas[~tightens & (item.invoke[counted.adds] < end[first_bad])].sum())
    before = np.flatnonzero(tightens & (item.ret[counted.adds] < begin[first_bad]))
    before = before[np.argsort(-np.abs(counted.deltas[before]), kind="stable")]
    sums = np.append(0, np.cumsum(counted.deltas[before])) + slack
    enough = int(np.flatnonzero((sums - counted.sums[first_bad]) * sign > 0)[0])
    return sorted([*counted.adds[before[:enough]].tolist(), int(counted.reads[first_bad])])


def _bound(item: Object, counted: _Counted, sign: int, begin: Rows, end: Rows) -> Rows:
    """Return a bound for each of some reads.

    Args:
        item: the counter.
        counted: its additions.
        sign: 1 for the least sum, -1 for the greatest.
        begin: rows of the reads' invocations.
        end: rows of the reads' completions.
    """
    tightens = counted.deltas * sign > 0  # these count if they had returned; the others count if they had begun
    returned = _total(item.ret[counted.adds[tightens]], counted.deltas[tightens], begin)
    begun = _total(item.invoke[counted.adds[~tightens]], counted.deltas[~tightens], end)
    return returned + begun


def _total(rows: Rows, deltas: Rows, until: Rows) -> Rows:
    """Return for each row in `until` the sum of the deltas in the rows before it."""
    order = np.argsort(rows)
    sums = np.append(0, np.cumsum(deltas[order]))
    return sums[np.searchsorted(rows[order], until)]


def _beyond(item: Object, counted: _Counted, proof: Sequence[int], *, smallest: bool = True) -> Finding:
    """Return the finding of a read that is out of bounds.

    Args:
        item: the counter.
        counted: its additions and reads.
        proof: that read, and the additions that it contradicts.
        smallest: whether each of them is necessary.
    """
    (read,) = _reads(item, proof)
    value = item.completion(read).value
    begin = item.invoke[[read]]
    end = item.ret[[read]]
    low, high = (int(_bound(item, counted, sign, begin, end)[0]) for sign in (1, -1))
    bound = f"at least {low}" if value < low else f"at most {high}"
    summary = (
        f"{item.did(read)}{item.period(read)}, but the additions that had finished before it, with any of "
        f"those that were open during it, make {bound}" + ("" if smallest else f" ({NOT_SMALLEST})")
    )

    # A failed addition may explain the read if it took effect after all, and if it has the right sign.
    failed = failed_calls(item.history, "add", item.key, range(int(end[0])))
    with_amount = (call for call in failed if isinstance(call.invocation.value, int | float))
    fitting = (call for call in with_amount if (call.invocation.value > 0) == (value > high))
    return item.finding(KIND, summary, proof, failed=fitting)


def _smaller(item: Object, counted: _Counted, proof: Sequence[int], budget: SearchBudget) -> Finding:
    """Return the finding of a read out of bounds. The general search drops the additions that the proof can spare."""
    kept = np.sort(np.concatenate([counted.adds, counted.reads]))
    value = np.zeros(len(item.rows), np.int64)
    value[counted.adds] = counted.deltas
    value[counted.reads] = counted.sums
    is_read = np.zeros(len(item.rows), bool)
    is_read[counted.reads] = True
    distinct, kind = np.unique(np.stack([is_read[kept], value[kept]], axis=1), axis=0, return_inverse=True)
    ops = Operations(
        kinds=[ModelOp("read" if read else "add", number) for read, number in distinct.tolist()],
        kind=kind.reshape(-1).astype(np.int32),
        invoke=item.invoke[kept],
        ret=item.ret[kept],
        row=item.rows[kept],
        offsets=np.array([0, len(kept)], np.int64),
    )

    witness = part_of(MODELS["counter"], ops, np.searchsorted(kept, proof).tolist(), budget)
    needed = kept[witness.at].tolist()
    if len(needed) < len(proof):
        omitted_adds = [
            add for add in counted.adds.tolist() if add not in needed and item.invoke[add] < item.ret[needed].max()
        ]
        return item.finding(
            KIND, _contradiction(item, needed), needed, omitted_adds if len(omitted_adds) <= _FEW else []
        )
    return _beyond(item, counted, proof, smallest=witness.smallest)


def _no_multiple(item: Object, counted: _Counted, step: int) -> Finding | None:
    """Look for a read of a value that no number of equal additions makes."""
    counts, remainders = np.divmod(counted.sums, step)
    bad = np.flatnonzero((remainders != 0) | (counts < 0))
    if not len(bad):
        return None
    read = int(counted.reads[bad[np.argmin(item.ret[counted.reads[bad]])]])
    (end,) = item.moments(item.completion(read))
    summary = f"{item.did(read)}{end}, but no number of additions of {step} makes that"
    return item.finding(KIND, summary, [read])


def _equal_steps(item: Object, counted: _Counted, step: int, budget: Callable[[], SearchBudget]) -> Finding | None:
    """Decide a counter whose additions are all equal.

    Args:
        item: the counter.
        counted: its additions and reads. Every read is a multiple of `step`.
        step: the size of each addition.
        budget: returns what the search for a witness may use.
    """
    kept = np.sort(np.concatenate([counted.adds, counted.reads]))
    target = np.full(len(item.rows), _ADDITION)
    target[counted.reads] = counted.sums // step
    target = target[kept]
    invoke = item.invoke[kept]
    ret = item.ret[kept]
    unexplained_read = _stuck(target, invoke, ret)
    if unexplained_read < 0:
        return None

    # Shrink the proof. An addition that is left out gets an unknown outcome, and a read that is left out is dropped.
    spent = budget().spent
    begun_count = int(np.searchsorted(invoke, ret[unexplained_read]))
    target = target[:begun_count]
    invoke = invoke[:begun_count]
    known_ret = ret[:begun_count]

    def proves(proof: Sequence[int]) -> bool:
        weakened_ret = np.full(begun_count, NEVER_COMPLETES)
        weakened_ret[list(proof)] = known_ret[list(proof)]
        included = (target == _ADDITION) | (weakened_ret != NEVER_COMPLETES)
        return _stuck(target[included], invoke[included], weakened_ret[included]) >= 0

    def split(proof: Sequence[int]) -> tuple[list[list[int]], list[int]]:
        """Additions that returned before any read of the proof was invoked are interchangeable: their order is free."""
        at = np.array(proof, np.int64)
        added = target[at] == _ADDITION
        interchangeable = added & (known_ret[at] < invoke[at[~added]].min(initial=NEVER_COMPLETES))
        ungrouped = [*at[added & ~interchangeable].tolist(), *at[~added].tolist()]  # additions are left out first
        return [at[interchangeable].tolist()], ungrouped

    returned = np.flatnonzero(known_ret <= ret[unexplained_read]).tolist()
    proof = kept[smallest(returned, split, proves, spent)].tolist()
    summary = _contradiction(item, proof)
    return item.finding(KIND, f"{summary} ({NOT_SMALLEST})" if spent() else summary, proof)


def _stuck(target: Rows, invoke: Rows, ret: Rows) -> int:
    """Return the first read whose completion nothing explains, or -1."""
    n = len(target)
    certain = np.flatnonzero(ret != NEVER_COMPLETES)
    by_ret = certain[np.argsort(ret[certain])]
    code = turns.count_up(target, invoke, ret, by_ret, np.empty(n, np.int64), np.empty(n, np.int64))
    return int(code) - turns.STUCK if code != turns.FITS else -1


def _reads(item: Object, proof: Sequence[int]) -> list[int]:
    return [at for at in proof if item.invocation(at).f == "read"]


def _contradiction(item: Object, proof: Sequence[int]) -> str:
    """Return the sentence of reads that no order of the additions explains."""
    reads = [f"{item.did(at)}{item.period(at)}" for at in _reads(item, proof)]
    adds = len(proof) - len(reads)
    finished = f", given {adds} finished {'addition' if adds == 1 else 'additions'}" if adds else ""
    return f"no order of the additions explains that {' and '.join(reads)}{finished}"
