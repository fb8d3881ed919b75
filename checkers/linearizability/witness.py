"""The smallest set of operations that proves an anomaly by itself.

A witness must be a proof whatever the rest of the history was. So the operations that are left out get the benefit of
the doubt. A write or cas that is left out may have taken effect at any time after its invocation, or never; if it did,
its answer is still known. A read that is left out is ignored. This only makes a history easier to explain. So a set of
operations that is still not linearizable proves the anomaly, and so does every larger set.

The operations that returned last before the anomaly are tried first, in growing numbers: the fewer operations are
certain, the faster a set is decided. Two facts keep the search fast.

**Few of the operations that are left out matter.** Of each kind it is enough to keep those that were invoked first, as
many as a linearization can use (rule 10 in forward.py). Take a linearization that uses others, and put the first ones
in their places, in order. When the n-th one of a kind is used, n of them have been invoked, so the first n have. The
cost of a small proof therefore does not depend on the length of the history.

**Many certain operations are interchangeable.** To prove that a value was overwritten, every write of it must be
certain, however many there are: one that is left out may have come late. Let z be a certain blind operation (the same
state follows, whatever the state was), and let all certain operations that are not blind be invoked after z returned.

1. *Certain blind operations that returned before z was invoked make no difference.* In a linearization, nothing but
   they and operations of unknown outcome comes before z. The latter need not have happened, and z hides the former.
2. *Equal ones of them are interchangeable.* Let x and y be equal, and take a linearization with x certain and y left
   out. Then there is one with y certain and x left out. All certain ones precede z in the order of their invocations,
   as in 1. If y took effect late, x takes its place, which it can because it was also invoked before z.

So it is enough to find out how many of them a proof needs.

**Some models need too many orders.** If a state grows, such as the text of a user's model, then each operation that is
left out doubles the number of states. Then only the last operations get the benefit of the doubt, as many as the search
can decide. The proof counts on all operations that had returned before them. They are told as the state in which they
left the object.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.linearizability.forward import Engine, SearchBudget
from kingslayer.checkers.linearizability.operations import Operations, Places, different
from kingslayer.checkers.linearizability.shrink import narrow, shrink, smallest
from kingslayer.checkers.linearizability.tables import Tables
from kingslayer.checkers.models import Model, State
from kingslayer.history.history import NEVER_COMPLETES

_ALL_SHARE: Final = 0.3  # of the time, for a proof that counts on no other operation
_RECENT_SHARE: Final = 0.8  # of the time that is left then, for a proof that counts on the earlier ones
_FEW: Final = 8  # operations of a proof that a reader can follow
_EASY: Final = 2_000  # configurations of the first attempt to decide a set


class Witness(NamedTuple):
    """A proof of an anomaly.

    Attributes:
        at: the places of its operations, in the order of their invocations. Their outcomes are certain.
        smallest: whether every one of them is necessary. If not, the time was too short to find out.
        given: how many earlier operations the proof counts on besides.
        states: the states in which these may have left the object.
    """

    at: list[int]
    smallest: bool
    given: int = 0
    states: Sequence[State] = ()


def minimal_witness(model: Model, ops: Operations, row: int, budget: SearchBudget) -> Witness:
    """Return a smallest set of operations that is not linearizable by itself.

    Args:
        ops: all operations on one object. They are not linearizable.
        row: the completion up to which the search found no linearization. Later events are not part of the proof.
        budget: if it does not suffice, the set is larger than necessary, but still a proof.
    """
    before = ops.pick(ops.invoke < row)
    first_budget = _share(budget, _ALL_SHARE)
    weakened = _Weakened(model, before, replace(first_budget, max_configurations=_EASY))
    proof = narrow(weakened.done(row), weakened.groups, weakened.proves, first_budget.spent)
    standalone = part_of(model, before, proof, first_budget)
    recent = None if standalone.smallest else _recent(model, before, weakened.done(row), budget)
    return recent if recent and (recent.smallest or len(recent.at) < len(standalone.at)) else standalone


def _recent(model: Model, ops: Operations, latest_first: Sequence[int], budget: SearchBudget) -> Witness | None:
    """Return a proof of a few recent operations, which counts on all earlier ones. None: there was no time for it.

    Args:
        ops: all operations on the object that matter.
        latest_first: those whose outcome is certain. They are not linearizable.
        budget: for the search.
    """
    witness = None
    earlier = latest_first
    size = _FEW
    search_budget = _share(budget, _RECENT_SHARE)
    # Double the number of recent operations that may be left out, for as long as the proof stays exact and small.
    while size < len(latest_first) and not search_budget.spent():
        weakened = _Weakened(model, ops, replace(search_budget, max_configurations=_EASY), latest_first[size:])
        recent_oldest_first = latest_first[size - 1 :: -1]
        kept = shrink(recent_oldest_first, weakened.proves, search_budget.spent)
        if witness and (not weakened.exact or search_budget.spent() or len(kept) > _FEW):
            break
        witness = Witness(sorted(kept), weakened.exact and not search_budget.spent())
        earlier = latest_first[size:]
        size *= 2
    if witness is None:
        return None
    return witness._replace(given=len(earlier), states=_Weakened(model, ops, budget, earlier).states())


def _share(budget: SearchBudget, part: float) -> SearchBudget:
    """Return a budget with a part of the time that is left."""
    now = budget.clock()
    return replace(budget, deadline_s=now + max(budget.deadline_s - now, 0.0) * part)


def part_of(model: Model, ops: Operations, proof: Sequence[int], budget: SearchBudget) -> Witness:
    """Return a smallest part of a proof that is still a proof.

    Args:
        ops: all operations on one object.
        proof: places of operations that are not linearizable by themselves.
        budget: if it does not suffice, the result is larger than necessary, but still a proof.
    """
    before = ops.pick(ops.invoke < int(ops.ret[list(proof)].max()))
    kept = list(proof)
    exact = False
    # Shrink with a cheap search first. Use the whole budget only if that search left a set undecided.
    for configurations_max in (_EASY, budget.max_configurations):
        weakened = _Weakened(
            model, before, replace(budget, max_configurations=min(configurations_max, budget.max_configurations))
        )
        kept = smallest(kept, weakened.split, weakened.proves, budget.spent)
        exact = weakened.exact
        if exact:
            break
    return Witness(kept, exact and not budget.spent())


class _Weakened:
    """The operations on one object, of which only some are certain.

    Args:
        ops: the operations.
        budget: for each set that is decided.
        given: operations that are always certain.

    Attributes:
        exact: whether the engine could decide every set so far.
    """

    def __init__(self, model: Model, ops: Operations, budget: SearchBudget, given: Sequence[int] = ()) -> None:
        self._model = model
        self._ops = ops
        self._budget = budget
        self._tables = Tables(model, ops.kinds, len(ops))
        self._pure = np.array([kind.f in model.pure for kind in ops.kinds], bool)
        self._blind = np.array(self._tables.blind, bool)
        self._by_kind = np.argsort(ops.kind, kind="stable")
        self._sizes = np.bincount(ops.kind, minlength=len(ops.kinds))
        self._targets = np.array(self._tables.targets, np.int64)
        self._certain = np.zeros(len(ops), bool)  # scratch space, all False between two calls
        self._given = np.array(given, np.int64)
        self.exact = True

    def done(self, row: int) -> list[int]:
        """Return the operations that had returned by an event, the latest first."""
        certain = np.flatnonzero(self._ops.ret <= row)
        latest_first: list[int] = certain[np.argsort(-self._ops.ret[certain])].tolist()
        return latest_first

    def groups(self, old: Sequence[int]) -> list[list[int]]:
        """Return some operations by kind: the pure kinds first, then the most frequent ones."""
        at = np.array(old, np.int64)
        kinds = self._ops.kind[at]
        counts = np.bincount(kinds, minlength=len(self._pure))
        order = np.lexsort((-counts, ~self._pure))
        return [at[kinds == kind].tolist() for kind in order[counts[order] > 0].tolist()]

    def split(self, kept: Sequence[int]) -> tuple[list[list[int]], list[int]]:
        """Split a proof into groups of interchangeable operations (see above) and the rest.

        The pure operations come first in the rest, so that they are left out first: writes explain more than reads. The
        last operation to return comes last, because nearly every proof needs it.
        """
        places = np.sort(np.array(kept, np.int64))
        hidden = self._hidden(places)
        interchangeable = places[hidden]
        ungrouped = places[~hidden]
        kinds, place = different(self._ops.kind[interchangeable])
        groups = [interchangeable[place == number].tolist() for number in range(len(kinds))]
        returns_last = self._ops.ret[ungrouped] == self._ops.ret[ungrouped].max(initial=-1)
        return groups, ungrouped[np.lexsort((ungrouped, ~self._pure[self._ops.kind[ungrouped]], returns_last))].tolist()

    def proves(self, numbers: Collection[int]) -> bool:
        """Return whether these operations are not linearizable if all others get the benefit of the doubt."""
        certain = np.sort(np.append(self._given, np.fromiter(numbers, np.int64, len(numbers))))
        engine = self._engine(certain)
        status = engine.decide(0, self._budget.deadline_s).status
        self.exact = self.exact and status != "unknown"
        return status == "invalid"

    def states(self) -> list[State]:
        """Return states in which the operations that are always certain may have left the object."""
        engine = self._engine(np.sort(self._given), alone=True)
        return engine.reached() if engine.decide(0, self._budget.deadline_s).status == "valid" else []

    def _engine(self, certain: Places, *, alone: bool = False) -> Engine:
        """Return an engine in which only `certain` have known outcomes. With `alone`, omit all other operations."""
        ops = self._ops
        uncertain, useful = self._perhaps(certain)
        uncertain, useful = (uncertain[:0], useful[:0]) if alone else (uncertain, useful)
        certain = certain[~self._hidden(certain)]
        kept = np.concatenate([certain, uncertain])
        order = np.argsort(kept)
        kept = kept[order]
        weaker = Operations(
            kinds=ops.kinds,
            kind=ops.kind[kept],
            invoke=ops.invoke[kept],
            ret=np.concatenate([ops.ret[certain], np.full(len(uncertain), NEVER_COMPLETES)])[order],
            row=ops.row[kept],
            offsets=np.array([0, len(kept)], np.int64),
        )
        useful = np.concatenate([np.full(len(certain), NEVER_COMPLETES), useful])[order]
        return Engine(self._model, weaker, useful, self._budget, tables=self._tables)

    def _hidden(self, certain: Places) -> NDArray[np.bool_]:
        """Return a mask of the certain blind operations that a later blind one overwrites unobserved.

        That later operation is z in the module's docstring.
        """
        blind = self._blind[self._ops.kind[certain]]
        invoke = self._ops.invoke[certain]
        ret = self._ops.ret[certain]
        first_not_blind = invoke[~blind].min(initial=NEVER_COMPLETES)
        overwriter_invoke = invoke[blind & (ret < first_not_blind)].max(initial=-1)
        hidden: NDArray[np.bool_] = blind & (ret < overwriter_invoke)
        return hidden

    def _perhaps(self, certain: Places) -> tuple[Places, NDArray[np.int64]]:
        """Return the operations that are left out and can matter, and for each the last row at which it can."""
        left_out = self._left_out(certain)
        until = self._useful(certain, left_out)[self._ops.kind[left_out]]
        can_matter = self._ops.invoke[left_out] < until
        return left_out[can_matter], until[can_matter]

    def _left_out(self, certain: Places) -> Places:
        """Return the operations that are left out and not pure: of each kind as many as a linearization can use."""
        sizes = np.where(self._pure, 0, self._sizes)
        if self._tables.closed:
            # Before each certain operation, a kind is needed at most once for each target (rule 10 in forward.py).
            certain_counts = np.bincount(self._ops.kind[certain], minlength=len(sizes))
            sizes = np.minimum(sizes, certain_counts + len(certain) * self._targets)

        # Take the first `sizes[kind]` operations of each kind.
        ends = np.cumsum(sizes)
        kind_starts = np.cumsum(self._sizes) - self._sizes
        at = self._by_kind[np.repeat(kind_starts - ends + sizes, sizes) + np.arange(ends[-1])]

        # Remove the certain ones. The mask is scratch space, and must be all False again afterwards.
        self._certain[certain] = True
        left_out: Places = at[~self._certain[at]]
        self._certain[certain] = False
        return left_out

    def _useful(self, certain: Places, left_out: Places) -> NDArray[np.int64]:
        """Return for each kind the last row at which an operation of unknown outcome can matter."""
        kinds = self._ops.kinds
        kind = self._ops.kind
        if self._model.useful_until is None:
            return np.full(len(kinds), NEVER_COMPLETES)
        last_return = np.full(len(kinds), -1, np.int64)
        np.maximum.at(last_return, kind[certain], self._ops.ret[certain])
        has_unknown = np.zeros(len(kinds), bool)
        has_unknown[kind[left_out]] = True
        present = np.flatnonzero((last_return >= 0) | has_unknown)
        until = np.full(len(kinds), -1, np.int64)
        until[present] = self._model.useful_until(
            [kinds[number] for number in present.tolist()], last_return[present].tolist(), has_unknown[present].tolist()
        )
        return until
