"""The checker of linearizability: decides each key of a history, and proves and explains what is wrong."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile
from typing import Any, Final, NamedTuple

import numpy as np
from msgspec import UNSET

from kingslayer.checkers.failed_writes import either_is_wrong, failed_write
from kingslayer.checkers.findings import MAX_REPORTED
from kingslayer.checkers.linearizability import registers
from kingslayer.checkers.linearizability.forward import ENGINE, SearchBudget, SearchOutcome
from kingslayer.checkers.linearizability.operations import Interval, Operations, read, require_known
from kingslayer.checkers.linearizability.search import decide
from kingslayer.checkers.linearizability.tables import MAX_BYTES
from kingslayer.checkers.linearizability.witness import minimal_witness, part_of
from kingslayer.checkers.models import Model
from kingslayer.checkers.models.register import step_register
from kingslayer.checkers.telling_answers import reads_after_writes
from kingslayer.checkers.words import LINEARIZABLE, NOT_SMALLEST, after_others, not_decided
from kingslayer.history.checks import not_checked
from kingslayer.history.history import History
from kingslayer.history.op import INITIAL
from kingslayer.history.verdict import Anomaly, Status, Verdict

_SEARCH_SHARE: Final = 0.94  # the search gets this share of the time limit
_WITNESS_SHARE: Final = 1.04  # work on witnesses stops at this multiple of the time limit
_WITNESS_TIME_S: Final = 2.0  # for one witness
_WITNESS_CONFIGURATIONS: Final = 100_000  # for one witness
_BLAME_TIME_S: Final = 0.2  # for finding the operation that is to blame


class _Proof(NamedTuple):
    """A witness, and what its explanation needs.

    Attributes:
        witness: the operations that prove the anomaly.
        ops: the operations on the key that have to do with it.
        smallest: whether every operation of the witness is necessary.
        given: the begin of the sentence, if the proof counts on earlier operations.
    """

    witness: list[Interval]
    ops: Operations
    smallest: bool = True
    given: str = ""


class _Bad(NamedTuple):
    """A key that is not linearizable.

    Attributes:
        key: as in the history.
        row: the event that showed it.
        prove: finds the proof within a number of seconds.
    """

    key: Any
    row: int
    prove: Callable[[float], _Proof]


_Undecided = tuple[Any, SearchOutcome]
"""A key, and how far the search came."""


class Linearizable:
    """Linearizability of each key, exactly.

    Detects: every history in which some key has no linearization, that is, no order of its operations that explains all
    answers and lets each operation take effect at one moment between its call and its reply. Examples are stale reads,
    lost updates, values that nobody wrote, and old values that return. An operation of unknown outcome may have taken
    effect at any time after its call, or never. A failed cas that reports the value it saw is evidence of that value.

    Cannot detect: broken promises that span keys; a wrong order that no client could observe; anything that the delays
    between the clients and the system hide.

    Cost: a register whose written values are distinct takes less than 0.1 µs an operation. Any other key is searched,
    which takes 3 to 15 µs an operation with 5 to 50 clients a key (benchmarks/forward.py). At worst the search is
    exponential in the number of operations on one key that are open at once, those of unknown outcome included. Then a
    limit ends it, and the verdict is unknown.

    Why it is sound: linearizability is local (Herlihy and Wing 1990), so each key can be checked by itself. The reasons
    for each method are in checkers/_kernels/unique_register.py and linearizability/forward.py, and a brute-force oracle
    tests them. The only evidence of time is the order of events in the history. A delay between the client and the wire
    makes an operation longer, which can hide an anomaly, but never invents one.

    Args:
        model: the model of the object under each key: one of checkers.MODELS, or the user's own.
        time_limit_s: for the whole check. If it is reached, up to a tenth of it is used for witnesses.
        max_configurations: how many the search may hold for one key; each takes about 200 bytes.
        clock: returns seconds, monotonic.
    """

    name = "linearizable"

    def __init__(
        self,
        model: Model,
        *,
        time_limit_s: float = 60.0,
        max_configurations: int = 200_000,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._model = model
        self._time_limit_s = time_limit_s
        self._max_configurations = max_configurations
        self._clock = clock

    def check(self, history: History) -> Verdict:
        """Decide every key. Report the first anomalies, in the order in which they were seen.

        Raises:
            UsageError: the model does not know an operation.
            HistoryError: the model cannot read a value, or the history's events do not pair.
        """
        start = self._clock()
        if self._model.fs:
            require_known(history, self._model.name, self._model.fs)
        budget = SearchBudget(self._clock, start + self._time_limit_s * _SEARCH_SHARE, self._max_configurations)

        # A fast kernel decides the registers whose written values are distinct. All other keys need the search.
        if registers.is_register(self._model):
            decision = registers.decide(history, self._model)
            keys_to_search = decision.keys(registers.INELIGIBLE)
            bad = [self._by_kernel(history, decision, number) for number in decision.keys(registers.INVALID)]
            undecided: list[_Undecided] = []
            has_decided_any = bad or decision.keys(registers.VALID)
            engines = [registers.ENGINE] if has_decided_any or not keys_to_search else []
            if keys_to_search:
                ops = registers.operations(history, decision.ops.of_keys(keys_to_search))
                bad_by_search, undecided = self._search(history, ops, keys_to_search, budget)
                bad = bad + bad_by_search
                engines = [*engines, ENGINE]
        else:
            numbers = range(len(history.columns.keys))
            engines = [ENGINE]
            bad, undecided = self._search(history, read(history, self._model), numbers, budget)

        bad.sort(key=lambda item: item.row)
        deadline_s = start + self._time_limit_s * _WITNESS_SHARE
        status: Status = "valid"
        if bad:
            status = "invalid"
        elif undecided:
            status = "unknown"
        undecided_reasons = self._undecided(history, undecided)
        anomalies = self._prove(history, bad[:MAX_REPORTED], deadline_s) if bad else []
        # A mark or a contract may cover the first anomalies, so each further key needs its proof, too.
        for bad_key in takewhile(lambda _: self._clock() < deadline_s, bad[MAX_REPORTED:]):
            anomalies += self._prove(history, [bad_key], min(deadline_s, self._clock() + _BLAME_TIME_S))
        missing = [*undecided_reasons]
        if unproven_count := len(bad) - len(anomalies):
            missing.append(f"the time limit left {unproven_count} keys that are not linearizable unexplained")
        return Verdict(
            status=status,
            anomalies=tuple(anomalies[:MAX_REPORTED]),
            unreported=tuple(anomalies[MAX_REPORTED:]),
            engine=" + ".join(engines),
            proved=() if bad or undecided else (LINEARIZABLE,),
            reasons=(*_more(len(bad) - MAX_REPORTED), *undecided_reasons),
            checks=tuple(not_checked(self.name, why) for why in missing) if bad else (),
            situations=reads_after_writes(history),
        )

    def _search(
        self, history: History, ops: Operations, numbers: Sequence[int], budget: SearchBudget
    ) -> tuple[list[_Bad], list[_Undecided]]:
        """Decide some keys by the general search.

        Args:
            ops: the operations on the keys.
            numbers: the indexes of the keys, in the order of `ops`.
            budget: for all keys together.

        Returns:
            The keys that are not linearizable, and those that the budget left undecided.
        """
        bad = []
        undecided = []
        for at, outcome in enumerate(decide(self._model, ops, budget)):
            key = history.columns.keys[numbers[at]]
            if outcome.status == "invalid":
                bad.append(_Bad(key, outcome.row, partial(self._by_search, history, ops, at, outcome.row)))
            elif outcome.status == "unknown":
                undecided.append((key, outcome))
        return bad, undecided

    def _by_kernel(self, history: History, decision: registers.Decision, number: int) -> _Bad:
        """Return a key that the kernel for distinct values found invalid."""

        def prove(_: float) -> _Proof:
            rows = registers.witness(decision, number)
            ops = registers.touching(history, decision, number, rows)
            return _Proof([ops[at] for at in np.searchsorted(ops.row, rows).tolist()], ops)

        last_event_row = int(decision.proofs[number].max())
        return _Bad(history.columns.keys[number], last_event_row, prove)

    def _by_search(self, history: History, ops: Operations, number: int, row: int, time_s: float) -> _Proof:
        """Find the proof that an object has no linearization up to a row.

        Args:
            ops: the operations on all objects.
            number: the index of the object.
            row: the completion up to which the search found no linearization.
            time_s: for the proof.
        """
        budget = self._witness_budget(min(time_s, _WITNESS_TIME_S))
        of_object = ops.of(number)
        witness = minimal_witness(self._model, of_object, row, budget)
        # These are not operations of a client, so the sentence does not count them.
        initial_writes = int(np.count_nonzero(history.columns.process[of_object.row] == INITIAL))
        preamble = after_others(max(witness.given - initial_writes, 0), witness.states) if witness.given else ""
        return _Proof([of_object[at] for at in witness.at], of_object, witness.smallest, preamble)

    def _smallest(self, ops: Operations, proof: Sequence[Interval]) -> _Proof:
        """Reduce a proof on one object to its necessary operations."""
        budget = self._witness_budget(_WITNESS_TIME_S)
        places = np.searchsorted(ops.row, [item.row for item in proof]).tolist()
        witness = part_of(self._model, ops, places, budget)
        return _Proof([ops[at] for at in witness.at], ops, witness.smallest)

    def _witness_budget(self, time_s: float) -> SearchBudget:
        return SearchBudget(self._clock, self._clock() + time_s, _WITNESS_CONFIGURATIONS)

    def _prove(self, history: History, bad: Sequence[_Bad], deadline_s: float) -> list[Anomaly]:
        """Return an anomaly, with a witness and an explanation, for each key. The keys share the remaining time."""
        # A valid history need not wait for these imports.
        from kingslayer.checkers.linearizability.culprit import would_explain
        from kingslayer.checkers.linearizability.explain import explain
        from kingslayer.checkers.linearizability.explain_register import plain_stale_read

        anomalies = []
        for keys_left, bad_key in zip(range(len(bad), 0, -1), bad, strict=True):
            proof = bad_key.prove(max(deadline_s - self._clock(), 0.0) / keys_left)
            explained = explain(history, proof.witness, proof.ops, self._model, self._witness_budget(_BLAME_TIME_S))
            # Prefer a simple stale read to an explanation that only lists operations.
            if explained.is_list and self._model.step is step_register and (plain := plain_stale_read(proof.ops)):
                proof = self._smallest(proof.ops, plain)
                explained = explain(history, proof.witness, proof.ops, self._model, self._witness_budget(_BLAME_TIME_S))

            rows = {row for op in proof.witness for row in (op.invoke, op.complete)} | set(explained.named)
            summary = explained.summary if proof.smallest else f"{explained.summary} ({NOT_SMALLEST})"
            summary = proof.given + summary

            # A lone answer may show the value of a failed write. Name that write if it explains the anomaly.
            failed = failed_write(history, proof.witness[0].row) if len(proof.witness) == 1 else None
            end = proof.witness[0].complete
            budget = self._witness_budget(_BLAME_TIME_S)
            if failed and would_explain(history, self._model, failed, end, budget):
                rows |= {failed.invoke, failed.ret}
                summary = f"{summary}. {either_is_wrong(failed)}"

            witness = tuple(history.events[row].index for row in sorted(rows))
            blame = explained.blame or UNSET
            anomalies.append(
                Anomaly(
                    checker=self.name,
                    kind=explained.kind,
                    summary=summary,
                    witness=witness,
                    key=bad_key.key,
                    blame=blame,
                )
            )
        return anomalies

    def _undecided(self, history: History, undecided: Sequence[_Undecided]) -> list[str]:
        """Return a sentence for each undecided key, which names the limit that ended its search."""
        reasons = []
        for key, outcome in undecided[:MAX_REPORTED]:
            last = history.events[outcome.row].index
            first = history.events[outcome.since].index if outcome.since >= 0 else last
            limit = {
                "time": f"the time limit of {self._time_limit_s:g} s",
                "memory": f"the limit of {self._max_configurations} configurations",
                "bytes": f"the limit of {MAX_BYTES >> 20} MB for the states of the object",
                "width": "its limit on operations that are open at once",
                "process": "the memory that the system allows this process",
            }[outcome.limit]
            events = f"event {last}" if first == last else f"events {first} to {last}"
            where = "" if outcome.limit == "width" else f" at {events}"
            reasons.append(not_decided(key, f"the search reached {limit}{where}"))
        if len(undecided) > MAX_REPORTED:
            reasons.append(f"{len(undecided) - MAX_REPORTED} more keys are undecided")
        return reasons


def _more(count: int) -> list[str]:
    """Return the remark on `count` invalid keys that are not reported; nothing if there are none."""
    return [f"{count} more {'key is' if count == 1 else 'keys are'} not linearizable"] if count > 0 else []
