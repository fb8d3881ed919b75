"""Objects with one fault at one moment, and the histories that clients record of them."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from kingslayer.history.history import History
from kingslayer.history.op import Op

FAIL = "fail"
"""In place of an answer: the client records a failure."""


class Moment(NamedTuple):
    """An operation that takes effect.

    Attributes:
        f, value: what was asked.
        past: the states of the object until now. The last one is the present state.
        after, answer: what follows without a fault.
        fresh: a number that is greater than all values so far.
    """

    f: str
    value: Any
    past: Sequence[Any]
    after: Any
    answer: Any
    fresh: int


class Kind(NamedTuple):
    """An object that a test uses.

    Attributes:
        model: the model by which its histories are checked.
        initial: the first state.
        call: returns the next operation after some states, as (name, value).
        do: returns the next state and the answer.
        last: the operation with which every client ends.
    """

    model: str
    initial: Any
    call: Callable[[random.Random, Sequence[Any], int], tuple[str, Any]]
    do: Callable[[Any, str, Any], tuple[Any, Any]]
    last: str


Fault = Callable[[Moment], "tuple[Any, Any] | None"]
"""Returns another state and answer than the right ones, or None if the fault does not concern an operation."""


def faulty_history(kind: Kind, fault: Fault, seed: int, *, at_end: bool = False, length: int = 40) -> History:
    """Return the history of 4 clients, of whose operations one has a fault. Then each client reads once.

    Args:
        fault: what happens once.
        at_end: the fault hits the last operation before the final reads.
        length: how many operations there are, without the final reads.
    """
    rng = random.Random(seed)
    past, events = [kind.initial], list[Op]()
    idle, open_calls, done, armed = [0, 1, 2, 3], list[dict[str, Any]](), 0, True
    begin = length if at_end else rng.randrange(length // 5, 3 * length // 4)

    def record(call: dict[str, Any], type_: Any, value: Any) -> None:
        at = len(events)
        events.append(Op(at, at * 1_000_000, call["process"], type_, call["f"], value=value))

    def take_effect(call: dict[str, Any]) -> None:
        nonlocal armed
        f, value = call["f"], call["value"]
        after, answer = kind.do(past[-1], f, value)
        wrong = fault(Moment(f, value, past, after, answer, done + 1)) if armed and done >= begin else None
        if wrong is not None:
            armed, (after, answer) = False, wrong
        past.append(after)
        call["answer"] = answer

    def finish(call: dict[str, Any]) -> None:
        failed = call["answer"] is FAIL
        record(call, "fail" if failed else "ok", call["value"] if failed else call["answer"])
        idle.append(call["process"])

    while done < length or open_calls:
        if done < length and idle and (not open_calls or rng.random() < 0.4):
            done += 1
            f, value = kind.call(rng, past, done)
            open_calls.append({"process": idle.pop(rng.randrange(len(idle))), "f": f, "value": value})
            record(open_calls[-1], "invoke", value)
            continue
        call = open_calls[rng.randrange(len(open_calls))]
        if "answer" in call:
            open_calls.remove(call)
            finish(call)
        else:
            take_effect(call)
    while at_end and armed:
        done += 1
        f, value = kind.call(rng, past, done)
        _alone({"process": 0, "f": f, "value": value}, record, take_effect, finish)
    for process in range(4):
        _alone({"process": process, "f": kind.last, "value": None}, record, take_effect, finish)
    return History(events, f"seed {seed}")


def _alone(call: dict[str, Any], record: Callable[..., None], *steps: Callable[[dict[str, Any]], None]) -> None:
    record(call, "invoke", call["value"])
    for step in steps:
        step(call)


def _ask_register(rng: random.Random, past: Sequence[Any], fresh: int) -> tuple[str, Any]:
    f = rng.choice(["read", "read", "read", "write", "write", "cas"])
    return f, None if f == "read" else fresh if f == "write" else [rng.choice([past[-1], *past[-9:]]), fresh]


def _do_register(state: Any, f: str, value: Any) -> tuple[Any, Any]:
    if f == "cas":
        return (value[1], value) if state == value[0] else (state, FAIL)
    return (state, state) if f == "read" else (value, value)


def _growing(add: str) -> Callable[[random.Random, Sequence[Any], int], tuple[str, Any]]:
    return lambda rng, past, fresh: (add, fresh) if rng.random() < 0.5 else ("read", None)


def _do_list(state: Any, f: str, value: Any) -> tuple[Any, Any]:
    return (state, list(state)) if f == "read" else ((*state, value), value)


def _ask_queue(put: str, take: str) -> Callable[[random.Random, Sequence[Any], int], tuple[str, Any]]:
    return lambda rng, past, fresh: (put, fresh) if rng.random() < 0.55 else (take, None)


def _do_queue(place: int) -> Callable[[Any, str, Any], tuple[Any, Any]]:
    def do(state: Any, f: str, value: Any) -> tuple[Any, Any]:
        if value is not None:
            return (*state, value), value
        if not state:
            return state, None
        at = place % len(state)
        return state[:at] + state[at + 1 :], state[at]

    return do


def _ask_strings(rng: random.Random, past: Sequence[Any], fresh: int) -> tuple[str, Any]:
    f = rng.choice(["get", "get", "put", "append", "append"])
    return f, None if f == "get" else f"<{fresh}>"


def _do_strings(state: Any, f: str, value: Any) -> tuple[Any, Any]:
    return (state, state) if f == "get" else (value, value) if f == "put" else (state + value, value)


REGISTER = Kind("cas-register", None, _ask_register, _do_register, "read")
SET = Kind("set", (), _growing("add"), _do_list, "read")
APPEND = Kind("append", (), _growing("append"), _do_list, "read")
FIFO_QUEUE = Kind("fifo-queue", (), _ask_queue("enqueue", "dequeue"), _do_queue(0), "dequeue")
STACK = Kind("stack", (), _ask_queue("push", "pop"), _do_queue(-1), "pop")
STRINGS = Kind("kv", "", _ask_strings, _do_strings, "get")
