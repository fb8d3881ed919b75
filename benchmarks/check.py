"""Measure how fast registers with distinct values are checked.

    python -m benchmarks.check [largest size, such as 1M]
    python -m benchmarks.check 100k --peer 'COMMAND {}'

Each history comes from simulated atomic registers, one for each key, so it is linearizable. The operations of the
clients overlap, some have an unknown outcome (info), and some cas fail. A second form of it has one stale read.

Measured is the check alone, on a loaded history: the median of 5, in seconds of CPU time on one core, or in real
time on several. A stale read is measured with its witness and without.

With --peer, `kingslayer check` and another checker's command are timed in turns as whole processes, with Python's start
and the reading of the file. Both get the same files: these histories in Jepsen's EDN, or those of --files.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import shlex
import shutil
import statistics
import tempfile
import time
import tracemalloc
from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
from msgspec import UNSET, structs

from benchmarks import _peer
from kingslayer.addons.histories.export import write_edn
from kingslayer.checkers import MODELS, Linearizable
from kingslayer.checkers.linearizability import registers
from kingslayer.history.columns import ABSENT, NULL, Columns, Numbers
from kingslayer.history.history import FAIL, INFO, NEVER, OK, History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Verdict

ROUNDS: Final = 3
_READ, _WRITE, _CAS = range(3)
_FS: Final = ("read", "write", "cas")


@dataclass(frozen=True, kw_only=True)
class Shape:
    """What a generated history looks like.

    Attributes:
        keys: number of keys.
        ops_a_key: operations on each key.
        clients: clients at each key, at the same time.
        info: share of the operations with an unknown outcome.
        values: number of different values; 0 writes a new value each time.
        observing: whether a failed cas reports the value that it saw.
    """

    keys: int = 1
    ops_a_key: int = 300
    clients: int = 5
    info: float = 0.02
    values: int = 0
    observing: bool = True


class _Events(Sequence[Op]):
    """The events of generated columns, made when somebody asks for them."""

    def __init__(self, columns: Columns, events: int) -> None:
        self._columns = columns
        self._rows = np.zeros(events, np.int64)
        self._rows[columns.invoke] = np.arange(len(columns))
        done = columns.complete != NEVER
        self._rows[columns.complete[done]] = ~np.flatnonzero(done)

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return [self[index] for index in range(*at.indices(len(self)))]
        at = range(len(self))[at]
        code = int(self._rows[at])
        columns = self._columns
        row = max(code, ~code)
        names: dict[str, Any] = {"index": at, "time": at * 100_000, "process": int(columns.process[row])}
        names["f"] = _FS[columns.f[row]]
        asked: Any = columns.values[columns.value[row]]
        if names["f"] == "cas":
            asked = [columns.values[columns.old[row]], columns.values[columns.new[row]]]
        key = columns.keys[columns.key[row]]
        if code >= 0:
            return Op(type="invoke", key=key, value=asked, **names)
        kind: Any = {OK: "ok", FAIL: "fail", INFO: "info"}[int(columns.outcome[row])]
        seen = columns.values[columns.result[row]] if names["f"] == "read" else asked
        observed = columns.observed[row]
        told = UNSET if observed == ABSENT else columns.values[observed]
        return Op(type=kind, key=key, value=seen, observed=told, **names)


class _Simulation:
    """Atomic registers and their clients. Each operation has three steps: invoke, take effect, return."""

    def __init__(self, shape: Shape, seed: int) -> None:
        self._shape = shape
        self._random = random.Random(seed)  # noqa: S311 - no secret
        self._values = [NULL] * shape.keys
        self._written = [0] * shape.keys
        slots = shape.keys * shape.clients
        self._process = list(range(slots))
        self._next_process = slots
        self._open = [-1] * slots  # row of the operation of each client
        self._effective = bytearray(slots)
        self._left = [shape.ops_a_key] * shape.keys
        self.events = 0
        self.columns = {name: array("i") for name in ("process", "key", "value", "result", "observed", "old", "new")}
        self.columns |= {"invoke": array("q"), "complete": array("q"), "outcome": array("b"), "f": array("h")}

    def run(self) -> None:
        """Run until every operation has returned."""
        clients = self._shape.clients
        draw = self._random.random
        live = list(range(len(self._open)))
        while live:
            at = int(draw() * len(live))
            slot = live[at]
            key = slot // clients
            row = self._open[slot]
            if row >= 0 and self._effective[slot]:
                self._finish(slot, row)
            elif row >= 0:
                self._effective[slot] = True
                if self.columns["outcome"][row] != INFO or draw() < 0.5:
                    self._apply(key, row)
            elif self._left[key]:
                self._left[key] -= 1
                self._invoke(slot, key)
            else:
                live[at] = live[-1]
                live.pop()

    def _invoke(self, slot: int, key: int) -> None:
        draw = self._random.random
        shape = self._shape
        f = int(draw() * 4)
        f = _READ if f == 3 else f
        old = ABSENT
        new = ABSENT
        value = ABSENT
        if f != _READ:
            self._written[key] += 1
            value = 1 + int(draw() * shape.values) if shape.values else self._written[key]
            new = value
        if f == _CAS:
            guess = 1 + int(draw() * (shape.values or self._written[key]))
            old = self._values[key] if draw() < 0.7 else guess
        self._open[slot] = len(self.columns["f"])
        self._effective[slot] = False
        fields = {"process": self._process[slot], "key": key, "f": f, "old": old, "new": new if f == _CAS else ABSENT}
        fields |= {"value": value if f == _WRITE else NULL, "result": ABSENT, "observed": ABSENT, "complete": NEVER}
        fields |= {"invoke": self.events, "outcome": INFO if draw() < shape.info else OK}
        for name, field in fields.items():
            self.columns[name].append(field)
        self.events += 1

    def _apply(self, key: int, row: int) -> None:
        columns = self.columns
        f = columns["f"][row]
        if f == _READ:
            columns["result"][row] = self._values[key]
        elif f == _WRITE:
            self._values[key] = columns["value"][row]
        elif columns["old"][row] == self._values[key]:
            self._values[key] = columns["new"][row]
        elif columns["outcome"][row] == OK:
            columns["outcome"][row] = FAIL
            columns["observed"][row] = self._values[key] if self._shape.observing else ABSENT

    def _finish(self, slot: int, row: int) -> None:
        self.columns["complete"][row] = self.events
        self.events += 1
        self._open[slot] = -1
        if self.columns["outcome"][row] == INFO:
            self.columns["result"][row] = NULL
            self._process[slot] = self._next_process
            self._next_process += 1


def generate(shape: Shape, seed: int) -> History:
    """Return a linearizable history; the same for the same seed."""
    simulation = _Simulation(shape, seed)
    simulation.run()
    types: dict[str, Any] = dict.fromkeys(("key", "value", "result", "observed", "old", "new"), np.int32)
    types |= {"invoke": np.int64, "complete": np.int64, "process": np.int64, "outcome": np.int8, "f": np.int16}
    arrays: dict[str, Any] = {name: np.array(simulation.columns[name], types[name]) for name in types}
    most = int(max(arrays["value"].max(initial=0), arrays["new"].max(initial=0), arrays["old"].max(initial=0)))
    values = [None, *range(1, most + 1)]
    numbered = {name: arrays.pop(name) for name in ("value", "result", "observed", "old", "new")}
    numbers = Numbers(**numbered, values=values)
    keys = [f"k{number}" for number in range(shape.keys)]
    columns = Columns(**arrays, fs=_FS, keys=keys, number=lambda: numbers)
    return History(_Events(columns, simulation.events), f"seed {seed}", columns)


def with_stale_read(history: History) -> History:
    """Return the history with one stale read, if possible late in the last key.

    The read returns a value that another write had replaced before the read began.

    Raises:
        ValueError: no read can be made stale, because there are too few operations on each key.
    """
    columns = history.columns
    for key in range(len(columns.keys) - 1, -1, -1):
        rows = np.flatnonzero((columns.key == key) & (columns.outcome == OK))
        puts = rows[columns.f[rows] != _READ]
        reads = rows[columns.f[rows] == _READ]
        for late in reads[len(reads) * 3 // 4 :]:
            before = puts[columns.complete[puts] < columns.invoke[late]]
            earlier = before[columns.complete[before] < columns.invoke[before[-1]]] if len(before) else before
            if len(earlier):
                result = columns.result.copy()
                put = earlier[0]
                result[late] = columns.new[put] if columns.f[put] == _CAS else columns.value[put]
                stale = replace(columns, number=partial(replace, columns.numbers, result=result))
                return History(_Events(stale, len(history)), f"{history.source}, stale", stale)
    raise ValueError("no read in this history can be made stale")


# --- the tables ---------------------------------------------------------------------------------------------------

SIZES: Final = {"1k": 1_000, "10k": 10_000, "100k": 100_000, "1M": 1_000_000, "10M": 10_000_000}
TINY: Final = {"largest": "1k", "rounds": 1}
CLIENTS: Final = (5, 10, 20, 50)
DECIDED: Final = "decided"
_EXPECTED: Final = {"ok": "valid", "stale": "invalid", "stale, no witness": DECIDED}


def measure(history: History, expected: str, clock: Callable[[], float], rounds: int) -> tuple[float, float]:
    """Return the median time of the check in seconds, and its peak memory without the history, in MB.

    Args:
        history: the history to check.
        expected: the status that the verdict must have; DECIDED measures the decision without a witness.
        clock: returns seconds.
        rounds: how often to check.
    """
    seconds = []
    for _ in range(rounds):
        start = clock()
        if expected == DECIDED:
            registers.decide(history, MODELS["cas-register"])
            seconds.append(clock() - start)
            continue
        verdict: Verdict = Linearizable(MODELS["cas-register"]).check(history)
        seconds.append(clock() - start)
        assert verdict.status == expected, verdict
        assert verdict.engine == "unique values", verdict
    tracemalloc.start()
    Linearizable(MODELS["cas-register"]).check(history)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return statistics.median(seconds), peak_bytes / 1e6


def table(keys: int, clients: Sequence[int], sizes: Sequence[str], clock: Callable[[], float], rounds: int) -> None:
    """Print one line for each number of clients, share of unknown outcomes, and verdict.

    Args:
        keys: number of keys.
        clients: numbers of clients at each key.
        sizes: names of SIZES, one for each column.
        clock: returns seconds.
        rounds: checks of each history.
    """
    print(f"{keys} key(s), seconds".ljust(34), *(size.rjust(8) for size in sizes), "      MB")
    for count in clients:
        for info in (0.0, 0.01):
            cells: dict[str, list[str]] = {label: [] for label in _EXPECTED}
            most: dict[str, float] = {}
            for size in sizes:
                history = generate(Shape(keys=keys, ops_a_key=SIZES[size] // keys, clients=count, info=info), seed=1)
                stale = with_stale_read(history)
                for label in _EXPECTED:
                    case = history if label == "ok" else stale
                    seconds, most[label] = measure(case, _EXPECTED[label], clock, rounds)
                    cells[label].append(f"{seconds:.4f}".rjust(8))
            for label, row in cells.items():
                name = f"c{count} {label}{' + 1 % info' if info else ''}".ljust(34)
                print(name, *row, f"{most[label]:8.0f}", flush=True)


def up_to(largest: str) -> list[str]:
    """Return the names of SIZES up to one."""
    return list(SIZES)[: list(SIZES).index(largest) + 1]


def main(largest: str = "1M", rounds: int = ROUNDS) -> None:
    """Print the tables."""
    sizes = up_to(largest)
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    table(1, CLIENTS, sizes[:4], time.process_time, rounds)
    if "10M" in sizes:
        table(1, (10,), ["10M"], time.process_time, rounds)
    table(100, (10,), sizes[:4], time.process_time, rounds)
    os.sched_setaffinity(0, cores)
    print(f"on {len(cores)} cores")
    table(100, (10,), sizes[:4], time.perf_counter, rounds)


def written(folder: Path, sizes: Sequence[str], clients: Sequence[int]) -> Iterator[Path]:
    """Yield the histories of one key as files. Their values have no key, as in the histories of Knossos."""
    for size, count, info in itertools.product(sizes, clients, (0.0, 0.01)):
        history = generate(Shape(ops_a_key=SIZES[size], clients=count, info=info, observing=False), seed=1)
        for label, case in (("ok", history), ("stale", with_stale_read(history))):
            path = folder / f"{size}-c{count}-{label}{'-info' if info else ''}.edn"
            write_edn(History([structs.replace(op, key=None) for op in case.events]), path)
            path.write_bytes(path.read_bytes().partition(b"\n")[2])  # other readers may not know comments
            yield path


def command_line(words: Sequence[str] | None = None) -> None:
    """Measure what the command line asks for."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.check")
    parser.add_argument("largest", nargs="?", choices=SIZES, default="1M")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    beside = parser.add_argument_group("side by side")
    beside.add_argument("--peer", metavar="COMMAND", help="another checker; {} stands for the file")
    beside.add_argument("--files", nargs="+", type=Path, metavar="FILE", help="in place of the generated histories")
    beside.add_argument("--clients", nargs="+", type=int, default=CLIENTS, help="of the generated histories")
    beside.add_argument("--check", default="--model cas-register", metavar="OPTIONS", help="of kingslayer check")
    beside.add_argument("--limit", type=float, default=60, metavar="SECONDS", help="for each call")
    given = parser.parse_args(words)
    if min(given.rounds, given.limit, *given.clients) <= 0:
        parser.error("--rounds, --clients and --limit must be greater than 0")
    if given.peer is None and not given.files:
        main(given.largest, given.rounds)
        return
    if not any(map(shutil.which, shlex.split(given.peer or "")[:1])):
        parser.error("--peer must begin with a program that exists")
    if missing := [file for file in given.files or () if not file.is_file()]:
        parser.error(f"{missing[0]} is not a file")
    with tempfile.TemporaryDirectory() as folder:
        files = given.files or written(Path(folder), up_to(given.largest), given.clients)
        _peer.compare(given.peer, files, shlex.split(given.check), given.rounds, given.limit)


if __name__ == "__main__":
    command_line()
