"""Words for times, values and operations in the sentences of checkers."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Choices
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import INITIAL, Op
from kingslayer.platforms.signals import Signals
from kingslayer.text.long_values import Excerpts
from kingslayer.text.time_format import TimeUnit

NOT_SMALLEST: Final = "these operations prove it, but fewer might: the time for the search was over"
"""The end of a summary, in brackets, if its witness may be larger than necessary."""

LINEARIZABLE: Final = (
    "Each key is linearizable: a single order explains all of its operations, and each operation takes effect at one "
    "moment between its call and its reply."
)
"""What a valid verdict proves if each key was decided by itself."""

DRAIN: Final = "drain"
"""The operation that empties a queue. Checkers see it as many removals, whose invocations have this value."""

_ALONE: Final = Excerpts()
_MAX_LISTED: Final = 12  # operations in a sentence
_MAX_STATES: Final = 2  # of an object in a sentence

_DID: Final = {
    "read": "read {answer}",
    "get": "read {answer}",
    "write": "wrote {argument}",
    "put": "wrote {argument}",
    "add": "added {argument}",
    "append": "appended {argument}",
    "enqueue": "enqueued {argument}",
    "dequeue": "dequeued {answer}",
    "push": "pushed {argument}",
    "pop": "popped {answer}",
    "generate": "got the id {answer}",
    "acquire": "acquired the lock",
    "release": "released the lock",
    "submit": "submitted the task",
    "claim": "claimed the task at epoch {answer}",
    "complete": "completed the task at epoch {argument}",
    "fail": "failed the task at epoch {argument}",
    "status": "saw the status {answer}",
}
"""What a process did, by the name of the operation."""


def seconds(*times_ns: int) -> list[str]:
    """Write times of a run in seconds, with as few decimals as are needed to tell different times apart."""
    return TimeUnit().texts(*times_ns)


def moments(history: History, *events: Op) -> list[str]:
    """Write when each of some events happened, such as " (started 0.30 s)" or " (finished 0.40 s)".

    The text is empty where there is no time to tell: of an initial value, and in a file without times.
    """
    texts = history.clock.texts(*(event.time for event in events))
    return [
        f" ({'started' if event.type == 'invoke' else 'finished'} {text})" if text and event.process != INITIAL else ""
        for event, text in zip(events, texts, strict=True)
    ]


def periods(history: History, *operations: RecordedOperation) -> list[str]:
    """Write from when to when each of some operations lasted, such as " (0.30 s to 0.40 s)". See `moments`."""
    texts = history.clock.texts(*(time for operation in operations for time in (operation.begin_ns, operation.end_ns)))
    return [
        f" ({begin} to {end})" if begin and op.invocation.process != INITIAL else ""
        for op, begin, end in zip(operations, texts[::2], texts[1::2], strict=True)
    ]


def not_decided(key: Any, reason: str) -> str:
    """Write why an object could not be decided. A history without keys has a single object, whose key is None."""
    return f"{'the history' if key is None else f'key {_ALONE.cut(repr(key))}'} is undecided: {reason}"


def how_ended(code: int) -> str:
    """Write how a process ended, from its exit code or the negative number of the signal that killed it."""
    if code >= 0:
        return f"ended with code {code}"
    known = {signal.value: signal.name for signal in Signals}
    return f"was killed by {known.get(-code, f'signal {-code}')}"


def show(value: Any, excerpts: Excerpts = _ALONE) -> str:
    """Write a JSON value. If it is long, the part that differs from the other values in `excerpts` is written."""
    return excerpts.cut(_json(value))


def values_of(operations: Iterable[RecordedOperation]) -> Excerpts:
    """Return the values of some operations, so that a sentence shows how they differ."""
    values = (value for operation in operations for op in operation.events for value in (op.value, op.observed))
    return Excerpts(_json(value) for value in values if value not in (None, UNSET))


def did(op: RecordedOperation, excerpts: Excerpts = _ALONE) -> str:
    """Write what a process did in an operation that took effect, such as "process 3 read 4"."""
    if op.invocation.process == INITIAL:
        value = show(op.invocation.value, excerpts)
        sets_whole_value = op.invocation.f in ("write", "put")
        return f"the initial value was {value}" if sets_whole_value else f"{value} was there at the start"
    return f"process {op.invocation.process} {_action(op.invocation, op.completion or op.invocation, excerpts)}"


def no_order(history: History, ops: Sequence[RecordedOperation], wrong: RecordedOperation | None) -> str:
    """Write that no order explains some operations.

    Args:
        ops: the operations, by completion.
        wrong: the one that is to blame, if it is known. It need not be among `ops`.
    """
    if wrong:
        ops = [*(op for op in ops if op.row != wrong.row), wrong]
    excerpts = values_of(ops)
    texts = [f"{did(op, excerpts)}{period}" for op, period in zip(ops, periods(history, *ops), strict=True)]
    last = texts.pop()
    listed = "; ".join(texts[-_MAX_LISTED:])
    if len(texts) > _MAX_LISTED:
        listed = f"{len(texts) - _MAX_LISTED} more; {listed}"
    if not texts:
        return f"{last}, but nothing that may have happened before explains it"
    if wrong:
        return f"{last}, but no order of the operations allows that: {listed}"
    return f"no order of these operations explains all answers: {listed}; {last}"


def state_text(state: object) -> str:
    """Write the state of a user's model as Python does, but a frozenset as a plain set."""
    if isinstance(state, frozenset):
        return "{" + ", ".join(sorted(map(state_text, state))) + "}"
    if type(state) is tuple:
        return "(" + ", ".join(map(state_text, state)) + ")"
    return repr(state)


def after_others(count: int, states: Sequence[Any]) -> str:
    """Write the start of a sentence, such as "after 3 earlier operations, the state was 1 or 2, and then ".

    Args:
        count: how many earlier operations a proof relies on.
        states: the states in which these operations may have left the object.
    """
    states = [state for entry in states for state in (entry if isinstance(entry, Choices) else [entry])]
    listed = " or ".join(_ALONE.cut(repr(state)) for state in states[:_MAX_STATES])
    if len(states) > _MAX_STATES:
        listed += " or another one"

    if count == 0:
        others = "at first"
    elif count == 1:
        others = "after 1 earlier operation"
    else:
        others = f"after {count} earlier operations"
    return f"{others}, the state was {listed}, and then " if states else f"{others}, "


def _action(invocation: Op, completion: Op, excerpts: Excerpts) -> str:
    """Write an operation as a verb phrase, such as "wrote 3". Operations without a wording get "called …"."""
    f = invocation.f
    argument = show(invocation.value, excerpts)
    answer = show(completion.value, excerpts)
    if f == "cas":
        old, new = (show(value, excerpts) for value in invocation.value)
        if completion.type != "fail":
            return f"replaced {old} with {new}"
        return f"tried to replace {old}" + (
            " and failed" if completion.observed is UNSET else f" and saw {show(completion.observed, excerpts)}"
        )
    if invocation.value == DRAIN and f in ("dequeue", "pop"):
        return "drained the queue" if completion.value is None else f"drained {answer}"
    if f in ("dequeue", "pop") and completion.value is None:
        return f"found the {'queue' if f == 'dequeue' else 'stack'} empty"
    if f in ("acquire", "release") and invocation.value is not None:
        return f"{f}d the lock ({argument})"
    if f == "acquire" and completion.value is not None:
        return f"acquired the lock with token {answer}"
    if f in _DID:
        return _DID[f].format(argument=argument, answer=answer)
    asked = "" if invocation.value is None else f" with {argument}"
    return f"called {f}{asked}" + ("" if completion.value == invocation.value else f" and got {answer}")


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
