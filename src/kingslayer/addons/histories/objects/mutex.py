"""The checker of mutexes that anybody may release."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers._kernels import turns
from kingslayer.checkers.failed_writes import failed_calls
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.shrink import narrow, smallest
from kingslayer.checkers.objects.near_linear import Object, ObjectChecker, Rows
from kingslayer.checkers.words import NOT_SMALLEST
from kingslayer.history.history import NEVER_COMPLETES

_MAX_LISTED: Final = 8

Kinds = NDArray[np.int8]
"""0 acquire, 1 release."""


class Mutex(ObjectChecker):
    """Linearizability of mutexes without owners. Each key is a mutex, free at first.

    Operations: `acquire` and `release`, by any process. Their values are ignored. If one of them failed, it gives no
    evidence.

    Detects: every history in which acquires and releases cannot have alternated. Kinds: "double grant", "released while
    free".

    Cannot detect: a release by a process that does not hold the mutex; `owner-mutex` does.

    Cost: O(n c) for c clients, and up to a hundred times as much for a witness. A witness is long if many releases came
    before the anomaly: each of them might have come late, if it were left out.

    Why it is sound, and exact: see checkers/_kernels/turns.py.
    """

    model = "mutex"
    fs = ("acquire", "release")
    engine = "mutex in turns"

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a mutex, or None."""
        kind = np.zeros(len(item.rows), np.int8)
        kind[item.of("release")] = 1
        unexplained = _stuck(kind, item.invoke, item.ret)
        if unexplained < 0:
            return None

        # Shrink the proof. An operation that is left out gets an unknown outcome.
        spent = budget().spent
        end = item.ret[unexplained]
        begun_count = int(np.searchsorted(item.invoke, end))
        kind = kind[:begun_count]
        invoke = item.invoke[:begun_count]
        known_ret = item.ret[:begun_count]

        def proves(kept: Sequence[int]) -> bool:
            at = np.array(kept, np.int64)
            ret = np.full(begun_count, NEVER_COMPLETES)
            ret[at] = known_ret[at]
            return _stuck(kind, invoke, ret) >= 0

        certain = np.flatnonzero(known_ret <= end)
        operations = _Turns(kind, invoke, known_ret)
        latest_first = certain[np.argsort(-known_ret[certain])].tolist()
        proof = narrow(latest_first, operations.kinds, proves, spent)
        proof = smallest(proof, operations.split, proves, spent)
        return _finding(item, kind, unexplained, proof, smallest=not spent())


@dataclass(frozen=True, slots=True)
class _Turns:
    """The operations on a mutex, and which of them are interchangeable in a proof.

    Let z be a certain operation of a proof, and let all certain operations of the other kind be invoked after z
    returned. Then the operations of z's kind that returned before z was invoked are interchangeable. To see this, let x
    and y be two of them, and take an explanation with x certain and y left out. There is also one with y certain and x
    left out:

    1. Before z, all operations of the other kind have an unknown outcome, so each can take effect when it is needed.
    2. The history up to the anomaly has an explanation. Let y take effect where it does there. It finds an operation of
       the other kind, because the one that x needed is free now.
    3. If y took effect late, let x do so in its place. It can, because it was invoked before z, too.
    """

    kind: Kinds
    invoke: Rows
    ret: Rows

    def kinds(self, old: Sequence[int]) -> list[list[int]]:
        """Return the acquires, and the releases."""
        at = np.array(old, np.int64)
        return [at[self.kind[at] == kind].tolist() for kind in (0, 1)]

    def split(self, proof: Sequence[int]) -> tuple[list[list[int]], list[int]]:
        """Split a proof into groups of interchangeable operations and the rest, with the acquires first."""
        at = np.array(proof, np.int64)
        at = at[np.argsort(self.kind[at], kind="stable")]
        grouped = np.zeros(len(at), bool)
        groups = []
        for kind in (0, 1):
            same = self.kind[at] == kind
            first_of_other_kind = self.invoke[at[~same]].min(initial=NEVER_COMPLETES)
            z_invoke = self.invoke[at[same & (self.ret[at] < first_of_other_kind)]].max(initial=-1)
            alike = same & (self.ret[at] < z_invoke)
            groups.append(at[alike].tolist())
            grouped |= alike
        return groups, at[~grouped].tolist()


def _stuck(kind: Kinds, invoke: Rows, ret: Rows) -> int:
    """Return the first operation whose completion nothing explains, or -1."""
    n = len(kind)
    certain = np.flatnonzero(ret != NEVER_COMPLETES)
    by_ret = certain[np.argsort(ret[certain])]
    code = turns.take_turns(kind, invoke, ret, by_ret, np.empty(2 * n, np.int64), np.empty(n, np.int64))
    return int(code) - turns.STUCK if code != turns.FITS else -1


def _finding(item: Object, kind: Kinds, stuck: int, proof: Sequence[int], *, smallest: bool) -> Finding:
    """Return the finding of an operation that nothing explains.

    Args:
        item: the mutex.
        kind: the kind of each operation.
        stuck: the operation.
        proof: the operations that prove it, itself included.
        smallest: whether each of them is necessary.
    """
    is_acquire = kind[stuck] == 0
    others = [at for at in proof if at != stuck]
    acquires = [at for at in others if kind[at] == 0]
    (end,) = item.moments(item.completion(stuck))
    if is_acquire and len(acquires) == 1:
        end, before = item.moments(item.completion(stuck), item.completion(acquires[0]))
        why = f"but {item.did(acquires[0])} earlier{before}, and no release can have happened in between"
    elif not others:
        why = "but no acquire can have happened before"
    elif len(proof) > (begun := _begun(item, kind, stuck)) + is_acquire:
        # The mutex starts free, so there may be one acquire more than releases.
        did, needed = ("acquires", "release") if is_acquire else ("releases", "acquire")
        needed += "" if begun == 1 else "s"
        why = f"but with it {len(proof)} {did} had succeeded, and only {begun} {needed} can have happened"
    else:
        why = f"but it was {'held' if is_acquire else 'free'}: no order explains {_listed(item, others)}"
    why += "" if smallest else f" ({NOT_SMALLEST})"

    name = "double grant" if is_acquire else "released while free"
    since = item.ret[acquires[-1]] if acquires else 0
    f = "release" if is_acquire else "acquire"
    suspects = failed_calls(item.history, f, item.key, range(since, item.ret[stuck])) if len(others) < 2 else ()
    return item.finding(name, f"{item.did(stuck)}{end}, {why}", proof, failed=suspects)


def _begun(item: Object, kind: Kinds, stuck: int) -> int:
    """Return how many operations of the other kind had been invoked when an operation returned."""
    return int(np.count_nonzero((kind != kind[stuck]) & (item.invoke[: len(kind)] < item.ret[stuck])))


def _listed(item: Object, proof: Sequence[int]) -> str:
    listed = [f"{item.did(at)}{item.period(at)}" for at in proof[-_MAX_LISTED:]]
    more = len(proof) - len(listed)
    return (f"{more} earlier operations; " if more else "") + "; ".join(listed)
