"""What a promise reads in one answer: that it agrees with its sentence, or that it contradicts it."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import DISCONNECT, Op
from kingslayer.primitives.primitive import Primitive
from kingslayer.promises.row import Promise

ONLY_NOW: Final = -1
"""The `binds_until_ns` of an answer that says nothing about what an earlier fault did to the state."""


class Agrees(NamedTuple):
    """A piece of evidence: an answer whose opposite would have contradicted the sentence.

    Attributes:
        state: the last of the operations that made the tested state.
        binds_until_ns: a fault that begins later does not meet that state, as when a lock has expired by then.
        is_read_back: a server that had lost the state could not have answered so.
        is_wait: the evidence is that the request was left waiting, so it dates from the request.
        is_of_sentence: False if it is only evidence of durability.
    """

    state: RecordedOperation
    answer: RecordedOperation
    binds_until_ns: int = NEVER_COMPLETES
    is_read_back: bool = False
    is_wait: bool = False
    is_of_sentence: bool = True


class Allowance(StrEnum):
    """Why a common correct design gives an answer that contradicts a sentence. A promise's row counts each."""

    LATE_REPORT = "a former worker's late report, which this queue need not ignore"
    IGNORED = "a late or second completion, which this queue may acknowledge and ignore"
    SAME_CLAIM = "a client that got its own unfinished claim or hold again"
    SECOND_SUBMIT = "a second submit of unknown outcome, which may have made another task"
    DEADLINE = "the task's deadline"
    CONNECTION = "a fault that may have ended the holder's connection"
    ELSEWHERE = "a request from another client or through another node, which a service may turn down"
    BEGUN_AGAIN = "a fault, a stall or a new leader, after which a time limit begins again"
    QUOTA = "a limit on holds that the service seems to have"


class Contradicts(NamedTuple):
    """An answer that cannot be true together with the sentence. It accuses nobody; see accounts.py.

    Attributes:
        key: the lock, the election, the lease or the task.
        state: the first of the operations that made the state which the answer contradicts.
        line: what the user can add if the answer is by design.
        rests_on_exclusion: the order of two grants follows only from that they cannot overlap.
    """

    key: Any
    state: RecordedOperation
    answer: RecordedOperation
    allowance: Allowance | None = None
    line: str = ""
    rests_on_exclusion: bool = False


Reading = Agrees | Contradicts


class Pieces(NamedTuple):
    """Pieces of one promise as columns, because a run may have millions. The first three are places in the events."""

    promise: Promise | None
    made: NDArray[np.int64]
    asked: NDArray[np.int64]
    given: NDArray[np.int64]
    binds_until_ns: NDArray[np.int64] | int = NEVER_COMPLETES
    is_read_back: NDArray[np.bool_] | bool = False


class JudgedRun(NamedTuple):
    """A history, the checkers that have judged it, and the names of the promises that it tests."""

    history: History
    checkers: Sequence[Any]
    promised: Collection[str]

    def own_evidence(self, promise: Promise) -> Iterator[Agrees]:
        """Yield the pieces that a user's rule has found during its check. A stand-in for missing code has none."""
        for checker in self.checkers:
            if checker.name == promise.name:
                yield from getattr(checker, "evidence", ())


def read_run(run: JudgedRun, primitive: Primitive) -> JudgedRun | None:
    """Return the run itself, if it tests a promise of the primitive."""
    return run if any(promise.name in run.promised for promise in primitive.promises) else None


def place(history: History, event: Op) -> int:
    """Return the place of an event in History.events. That is its index, unless lines were removed from the file."""
    return bisect_left(history.events, event.index, key=lambda other: other.index)


def in_columns(history: History, promise: Promise, pieces: Iterable[Agrees]) -> Iterator[Pieces]:
    """Yield the evidence for a promise as columns, and apart from it what is only evidence of durability."""
    rows: dict[Promise | None, list[tuple[int, ...]]] = defaultdict(list)
    completions = history.derived("completions", history.columns.complete.tolist)
    for state, answer, binds_until_ns, is_read_back, is_wait, is_of_sentence in pieces:
        moment = answer.invoke if is_wait else completions[answer.row]
        row = (completions[state.row], answer.invoke, moment, binds_until_ns, is_read_back)
        rows[promise if is_of_sentence else None].append(row)

    for shown, of_promise in rows.items():
        made, asked, given, binds_until_ns, is_read_back = np.array(of_promise, np.int64).T
        yield Pieces(shown, made, asked, given, binds_until_ns, is_read_back.astype(np.bool_))


def last_before(request: RecordedOperation, operations: Iterable[RecordedOperation]) -> RecordedOperation | None:
    """Return the last of some operations that had returned before a request was sent."""
    earlier = (operation for operation in operations if operation.ret < request.invoke)
    return max(earlier, key=lambda operation: operation.ret, default=None)


def is_rejected(request: RecordedOperation, history: History) -> bool:
    """Return whether a request got an error that no fault explains. Some services say no in that way."""
    end = request.events[-1]
    is_before_faults = not history.faults_and_restarts or end.time < history.faults_and_restarts[0].inject_ns
    return is_before_faults and failure_of(end) in (Failure.REFUSED, Failure.ERROR)


class Disconnects:
    """The operations with which clients closed their connections."""

    def __init__(self, history: History) -> None:
        self._by_client: dict[str, list[RecordedOperation]] = defaultdict(list)
        for disconnect in history.operations([DISCONNECT]):
            if disconnect.completion:
                self._by_client[disconnect.who].append(disconnect)

    def between(self, grant: RecordedOperation, next_grant: RecordedOperation) -> RecordedOperation | None:
        """Return the first disconnect of a holder between its grant and the next one."""
        disconnects = self._by_client[grant.who]
        return next((disconnect for disconnect in disconnects if grant.ret < disconnect.invoke < next_grant.ret), None)
