"""Measure how fast the near-linear checkers are.

    python -m benchmarks.near_linear [operations]

Each history comes from a simulated correct object. The operations of the clients overlap, and some have an unknown
outcome (info). A second form of it ends with an anomaly. Measured is the check alone, on a loaded history: the median
of 5, in seconds of CPU time, with the witness if there is an anomaly.
"""

from __future__ import annotations

import random
import statistics
import sys
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from kingslayer.checkers import checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op

Serve = Callable[[random.Random, int, str, Any], tuple[str, Any]]
"""Performs one operation (random source, process, f, value); returns "ok" or "wait", and the answer."""


@dataclass(frozen=True)
class Bench:
    """The load for one model.

    Attributes:
        ask: returns the next f and value, given the number of the operation and whether its process holds the lock.
        serve: makes a new object.
        twin: one or two operations that a correct object cannot have answered: f, value, answer.
    """

    ask: Callable[[random.Random, int, bool], tuple[str, Any]]
    serve: Callable[[], Serve]
    twin: tuple[tuple[str, Any, Any], ...]


def _lock(*, fenced: bool) -> Serve:
    state: dict[str, Any] = {"owner": None, "token": 0}

    def serve(rng: random.Random, process: int, f: str, value: Any) -> tuple[str, Any]:
        if f == "release":
            state["owner"] = None
            return "ok", None
        if state["owner"] is not None:
            return "wait", None
        state["owner"] = process
        state["token"] += 1
        return "ok", state["token"] if fenced else None

    return serve


def _queue() -> Serve:
    inside: deque[Any] = deque()

    def serve(rng: random.Random, process: int, f: str, value: Any) -> tuple[str, Any]:
        if f == "enqueue":
            inside.append(value)
            return "ok", value
        return "ok", inside.popleft() if inside else None

    return serve


def _set() -> Serve:
    inside: list[Any] = []

    def serve(rng: random.Random, process: int, f: str, value: Any) -> tuple[str, Any]:
        if f == "read":
            return "ok", list(inside)
        inside.append(value)
        return "ok", value

    return serve


def _counter() -> Serve:
    count = [0]

    def serve(rng: random.Random, process: int, f: str, value: Any) -> tuple[str, Any]:
        count[0] += 1 if f == "generate" else value or 0
        return "ok", value if f == "add" else count[0]

    return serve


def _strings() -> Serve:
    inside = [""]

    def serve(rng: random.Random, process: int, f: str, value: Any) -> tuple[str, Any]:
        inside[0] = value if f == "put" else inside[0] + (value or "")
        return "ok", value or inside[0]

    return serve


def _strings_ask(rng: random.Random, number: int, holds: bool) -> tuple[str, Any]:
    (f,) = rng.choices(("get", "append", "put"), (5, 4, 1))
    return f, None if f == "get" else f"x {number} y"


def _lock_ask(rng: random.Random, number: int, holds: bool) -> tuple[str, Any]:
    return "release" if holds else "acquire", None


BENCHES = {
    "mutex": Bench(_lock_ask, lambda: _lock(fenced=False), (("acquire", None, None), ("acquire", None, None))),
    "owner-mutex": Bench(_lock_ask, lambda: _lock(fenced=False), (("acquire", None, None), ("acquire", None, None))),
    "fenced-mutex": Bench(_lock_ask, lambda: _lock(fenced=True), (("acquire", None, 0),)),
    "set": Bench(
        lambda rng, number, holds: ("read", None) if number % 100_000 == 99_999 else ("add", number),
        _set,
        (("read", None, []),),
    ),
    "fifo-queue": Bench(
        lambda rng, number, holds: ("enqueue", number + 1) if rng.random() < 0.5 else ("dequeue", None),
        _queue,
        (("dequeue", None, -1),),
    ),
    "unique-ids": Bench(lambda rng, number, holds: ("generate", None), _counter, (("generate", None, 1),)),
    "counter": Bench(
        lambda rng, number, holds: ("read", None) if rng.random() < 0.5 else ("add", 1), _counter, (("read", None, -1),)
    ),
}


def generate(bench: Bench, size: int, clients: int, info: float, seed: int) -> list[Op]:
    """Return the events of a correct object; the same seed gives the same events.

    Args:
        bench: the load.
        size: number of operations.
        clients: clients at the same time.
        info: share of the operations with an unknown outcome.
    """
    rng = random.Random(seed)  # noqa: S311 - no secret
    serve = bench.serve()
    idle = list(range(clients))
    next_process = clients
    number = 0
    holder = -1
    busy: list[list[Any]] = []  # process, f, value, type, answer
    events: list[Op] = []

    def record(process: int, kind: Any, f: str, value: Any) -> None:
        events.append(Op(len(events), len(events) * 1_000, process, kind, f, value=value))

    while number < size or busy:
        if number < size and idle and (not busy or rng.random() < 0.5):
            process = idle.pop(int(rng.random() * len(idle)))
            f, value = bench.ask(rng, number, process == holder)
            number += 1
            record(process, "invoke", f, value)
            busy.append([process, f, value, "", None])
            continue
        at = int(rng.random() * len(busy))
        call = busy[at]
        process, f, value, kind, answer = call
        if not kind:
            lost = rng.random() < info
            if not lost or f != "acquire":
                call[3], call[4] = serve(rng, process, f, value)
            if call[3] == "wait" and number < size:
                call[3] = ""
            elif lost or call[3] == "wait":
                call[3] = "info"
            continue
        busy[at] = busy[-1]
        busy.pop()
        record(process, kind, f, answer if kind == "ok" else value)
        if f == "acquire" and kind == "ok":
            holder = process
        elif process == holder:
            holder = -1
        if kind == "info":
            process = next_process
            next_process = next_process + 1
        idle.append(process)
    return events


def _twin(bench: Bench, events: list[Op]) -> list[Op]:
    """Return the events, followed by operations that a correct object cannot have answered."""
    bad = list(events)
    for number, (f, asked, answer) in enumerate(bench.twin):
        for kind, value in (("invoke", asked), ("ok", answer)):
            bad.append(Op(len(bad), len(bad) * 1_000, 10**9 + number, kind, f, value=value))  # type: ignore[arg-type]
    return bad


def measure(model: str, events: list[Op], expected: str) -> tuple[float, str]:
    """Return the median time of 5 checks in seconds, and the name of the engine."""
    history = History(events)
    assert len(history.columns)
    times = []
    for _ in range(5):
        start = time.process_time()
        verdict = checker_for(model).check(history)
        times.append(time.process_time() - start)
        assert verdict.status == expected, (model, verdict)
    return statistics.median(times), verdict.engine


TINY = {"size": 300}


def main(size: int = 1_000_000) -> None:
    """Print one line for each model."""
    print(f"{size} operations, seconds: valid / valid with 1 % info / with an anomaly")
    for model, bench in BENCHES.items():
        plain = generate(bench, size, 10, 0.0, 1)
        lossy = generate(bench, size, 10, 0.01, 2)
        seconds = [measure(model, plain, "valid"), measure(model, lossy, "valid")]
        seconds.append(measure(model, _twin(bench, plain), "invalid"))
        print(f"{model:14}", " / ".join(f"{taken:.3f}" for taken, _ in seconds), f"({seconds[0][1]})", flush=True)
    print_growth_of_kv(size)


def print_growth_of_kv(largest: int) -> None:
    """Print how the time of `kv` grows. With puts, it needs the general search."""
    print("kv with puts, 5 clients, seconds: valid / valid with 0.2 % info")
    for size in (largest // 100, largest // 10, largest):
        histories = (generate(Bench(_strings_ask, _strings, ()), size, 5, info, 1) for info in (0.0, 0.002))
        print(
            f"{size:<14}", " / ".join(f"{measure('kv', history, 'valid')[0]:.3f}" for history in histories), flush=True
        )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
