"""What the near-linear checkers share: objects in columns, and the way from their anomalies to a verdict."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import islice
from typing import Any, ClassVar, Final

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from kingslayer.checkers.failed_writes import either_is_wrong, failed_write, perhaps_done
from kingslayer.checkers.findings import MAX_REPORTED, Finding, verdict_of
from kingslayer.checkers.linearizability.checker import Linearizable
from kingslayer.checkers.linearizability.culprit import would_explain
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import naming, require_known
from kingslayer.checkers.models import Model
from kingslayer.checkers.models.model import unreadable
from kingslayer.checkers.telling_answers import reads_after_writes
from kingslayer.checkers.words import LINEARIZABLE, did, moments, not_decided, periods, show
from kingslayer.history.history import FAIL, INFO, NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import INITIAL, Op, freeze
from kingslayer.history.verdict import Verdict, merge

_WITNESS_TIME_S: Final = 2.0  # for the witness of one object
_WITNESSES_TIME_S: Final = 20.0  # for the witnesses of all objects
_WITNESS_CONFIGURATIONS: Final = 100_000
_BLAMED_MAX: Final = 5  # failed operations that are tried
_BLAME_TIME_S: Final = 0.2  # for finding out whether a failed operation explains an anomaly

Rows = NDArray[np.int64]


class NotEligible(Exception):
    """The method does not decide this object. The message says why."""


@dataclass(frozen=True)
class Object:
    """The operations on one object that may have taken effect, in the order of their invocations.

    Methods name an operation by its position in these columns.

    Attributes:
        rows: int64[n], rows in History.columns.
        invoke, ret: int64[n], rows in History.events. `ret` is NEVER_COMPLETES for an unknown outcome.
        model: the model of the object; None if it has none.
        all_rows: `rows`, and those of the operations that failed.
    """

    history: History
    key: Any
    rows: Rows
    invoke: Rows
    ret: Rows
    model: Model | None = None
    all_rows: Rows = field(default_factory=lambda: np.empty(0, np.int64))

    @cached_property
    def asked(self) -> Rows:
        """int64[n], the arguments, as indexes into `history.columns.values`."""
        return self.history.columns.value[self.rows].astype(np.int64)

    @cached_property
    def answered(self) -> Rows:
        """int64[n], the answers, as indexes into `history.columns.values`."""
        return self.history.columns.result[self.rows].astype(np.int64)

    def values(self, ids: Rows) -> list[Any]:
        """Return the JSON values of some arguments or answers."""
        return list(map(self.history.columns.values.__getitem__, ids.tolist()))

    def of(self, f: str, *, certain: bool | None = None) -> Rows:
        """Return the positions of the operations with a name.

        Args:
            f: the name.
            certain: True: only those that succeeded; False: only those of unknown outcome; None: all.
        """
        columns = self.history.columns
        if f not in columns.fs:
            return np.empty(0, np.int64)
        chosen = columns.f[self.rows] == columns.fs.index(f)
        if certain is not None:
            chosen &= (self.ret != NEVER_COMPLETES) == certain
        return np.flatnonzero(chosen)

    def tried(self, f: str) -> set[Any]:
        """Return the arguments of all operations with a name, also of those that failed; see `name_of`."""
        columns = self.history.columns
        if f not in columns.fs:
            return set()
        rows = self.all_rows[columns.f[self.all_rows] == columns.fs.index(f)]
        return {*map(name_of, self.values(columns.value[rows]))}

    def reads(self) -> Iterator[tuple[Sequence[Any], Rows]]:
        """Yield each different list that was read, with the positions of its reads, the first to return first.

        Raises:
            HistoryError: the answer of a read is neither a list nor null, which is an empty list.
        """
        at = self.of("read", certain=True)
        order = at[np.lexsort((self.ret[at], self.answered[at]))]
        ids, starts = np.unique(self.answered[order], return_index=True)
        # Without any read, np.split still returns one empty part, so the lengths differ then.
        for value, positions in zip(self.values(ids), np.split(order, starts[1:]), strict=bool(len(ids))):
            if value is not None and not isinstance(value, list | tuple):
                raise unreadable(self.completion(int(positions[0])), "a list of all elements")
            yield value or (), positions

    def invocation(self, at: int) -> Op:
        """Return the invocation of an operation."""
        return self.history.events[int(self.invoke[at])]

    def completion(self, at: int) -> Op:
        """Return the completion of an operation whose outcome is certain."""
        return self.history.events[int(self.ret[at])]

    def did(self, at: int) -> str:
        """Write what a process did, such as "process 3 read 4"."""
        return did(self.history.operation(int(self.rows[at])))

    def process(self, at: int) -> str:
        """Write the process of an operation, such as "process 3"."""
        return f"process {self.invocation(at).process}"

    def moments(self, *events: Op) -> list[str]:
        """Write when some of its events happened, such as " (started 0.30 s)"."""
        return moments(self.history, *events)

    def period(self, at: int) -> str:
        """Write from when to when an operation lasted, such as " (0.30 s to 0.40 s)"."""
        return periods(self.history, self.history.operation(int(self.rows[at])))[0]

    def in_order(self, early: int, late: int) -> str:
        """Write that an operation returned before another one was invoked, with both times."""
        early_end = self.completion(early)
        late_start = self.invocation(late)
        ended, began = self.moments(early_end, late_start)
        what = f"{show(early_end.value)} was there" if early_end.process == INITIAL else f"{self.did(early)}{ended}"
        return f"{what} before {show(late_start.value) if late_start.process == INITIAL else self.did(late)}{began}"

    def finding(
        self,
        kind: str,
        summary: str,
        proof: Sequence[int],
        named: Sequence[int] = (),
        failed: Iterable[RecordedOperation] = (),
    ) -> Finding:
        """Return an anomaly of the object.

        Args:
            kind: as in kingslayer.history.verdict.Anomaly.
            summary: one sentence that explains the anomaly.
            proof: the positions of the operations that prove it. Their outcomes are certain.
            named: the positions of other operations that the sentence names. What became of them does not matter.
            failed: failed operations that may explain the anomaly. The sentence names the first one that does.
        """
        at = np.array(proof, np.int64)
        named_rows = self.invoke[np.array(named, np.int64)]

        # Name a failed write whose value was seen, and the first of `failed`, if they would explain the anomaly.
        write = failed_write(self.history, int(self.rows[at[0]])) if len(proof) == 1 else None
        for suspects, why in (([write] if write else [], either_is_wrong), (islice(failed, _BLAMED_MAX), perhaps_done)):
            for blamed in suspects:
                if self.model is None or self._would_explain(self.model, blamed, int(self.ret[at].max())):
                    summary = f"{summary}. {why(blamed)}"
                    named_rows = np.append(named_rows, [blamed.invoke, blamed.ret])
                    break

        rows = np.concatenate([self.invoke[at], self.ret[at], named_rows])  # a proof may have thousands of operations
        wrong = self.history.events[int(self.ret[at].max())]
        return Finding(kind, summary, [self.history.events[row] for row in rows.tolist()], self.key, wrong=wrong)

    def _would_explain(self, model: Model, failed: RecordedOperation, end: int) -> bool:
        """Return whether the object is linearizable up to the event row `end` if a failed operation took effect."""
        budget = SearchBudget(time.monotonic, time.monotonic() + _BLAME_TIME_S, _WITNESS_CONFIGURATIONS)
        return would_explain(self.history, model, failed, end, budget)


def name_of(element: Any) -> Any:
    """Return a hashable that is equal for equal JSON values."""
    return element if type(element) is int or type(element) is str else freeze(element)


class ObjectChecker(ABC):
    """Base of the checkers that decide each object by a method of its own.

    Args:
        clock: returns seconds, monotonic. The witness of one object gets 2 s, those of all objects get 20 s. If that
            does not suffice, a witness is larger than necessary.
        limits: the limits of the general search, for the objects that the method does not decide; see Linearizable.
    """

    name = "linearizable"
    model: ClassVar[str]
    """The name of the model."""
    fs: ClassVar[tuple[str, ...]]
    """The names of the operations that the checker knows."""
    engine: ClassVar[str]
    """The name of the method."""
    proved: ClassVar[str] = LINEARIZABLE
    """What a valid verdict proves."""
    general: ClassVar[Model | None] = None
    """The model by which the general search decides the other objects. None: the method decides all."""

    def __init__(self, *, clock: Callable[[], float] = time.monotonic, **limits: Any) -> None:
        self._clock = clock
        self._general = Linearizable(self.general, clock=clock, **limits) if self.general else None

    @abstractmethod
    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of an object, or None.

        Args:
            item: the object.
            budget: returns what the search for a smaller witness may use from now on.

        Raises:
            NotEligible: the method does not decide this object.
            HistoryError: a value is not what the operation should have.
        """

    def check(self, history: History) -> Verdict:
        """Decide every object, and report the first anomaly of each.

        Raises:
            UsageError: the checker does not know an operation.
            HistoryError: a value is not what the operation should have, or the history's events do not pair.
        """
        require_known(history, self.model, self.fs)
        deadline_s = self._clock() + _WITNESSES_TIME_S

        def budget() -> SearchBudget:
            return SearchBudget(self._clock, min(self._clock() + _WITNESS_TIME_S, deadline_s), _WITNESS_CONFIGURATIONS)

        all_objects = list(objects(history, self.general))
        findings = []
        ineligible = []
        reasons = []
        with naming(history):
            for item in all_objects:
                try:
                    finding = self.decide(item, budget)
                except NotEligible as reason:
                    ineligible.append(item)
                    reasons.append(not_decided(item.key, str(reason)))
                    continue
                findings += [] if finding is None else [finding]

        verdicts = [verdict_of(self.name, findings, engine=self.engine, proved=self.proved)]
        if ineligible and len(ineligible) == len(all_objects):
            verdicts = []
        if ineligible and self._general:
            verdicts.append(self._general.check(_only(history, ineligible)))
        elif ineligible:
            verdicts.append(Verdict(status="unknown", engine=self.engine, reasons=tuple(reasons[:MAX_REPORTED])))
        return replace(merge(verdicts), situations=reads_after_writes(history))


def objects(history: History, model: Model | None) -> Iterator[Object]:
    """Yield the objects of a history, one for each key, in the order in which the keys appear; see Object."""
    columns = history.columns
    for key, all_rows in history.by_key():
        rows = all_rows[columns.outcome[all_rows] != FAIL].astype(np.int64)
        ret = np.where(columns.outcome[rows] == INFO, NEVER_COMPLETES, columns.complete[rows])
        yield Object(history, key, rows, columns.invoke[rows], ret, model, all_rows)


def _only(history: History, kept: Sequence[Object]) -> History:
    """Return the part of a history that is about some objects."""
    columns = history.columns
    codes = {int(columns.key[item.rows[0]]) for item in kept}
    chosen = np.isin(columns.key, list(codes))
    ends = columns.complete[chosen]
    rows = np.sort(np.concatenate([columns.invoke[chosen], ends[ends >= 0]]))
    return history.rewritten([history.events[row] for row in rows.tolist()])
