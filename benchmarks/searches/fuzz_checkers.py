"""Compares every checker with the brute-force oracle.

    python -m benchmarks.searches.fuzz_checkers [seconds] [seed] [word]

Each round tries hundreds of random histories for each checker, or only for those whose name has this word. The first
disagreement ends it and prints the history. Without `seconds` it runs until it is interrupted.
"""

from __future__ import annotations

import random
import sys
import tempfile
import time
from collections import Counter as Tally
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import pytest

from kingslayer.addons.histories import detect
from kingslayer.addons.histories.objects.counter import Counter
from kingslayer.addons.histories.objects.fifo_queue import FifoQueue, UnorderedQueue
from kingslayer.addons.histories.objects.kv import KeyValue
from kingslayer.addons.histories.objects.mutex import Mutex
from kingslayer.addons.histories.objects.owner_mutex import FencedMutex, OwnerMutex
from kingslayer.addons.histories.objects.priority_queue import PriorityQueue
from kingslayer.addons.histories.objects.stack import Stack
from kingslayer.addons.maelstrom.checkers.unique_ids import GrowingIds, UniqueIds
from kingslayer.api.protocols import Checker
from kingslayer.checkers import MODELS, Linearizable, ModelOp, nondeterministic
from kingslayer.checkers.linearizability import registers
from kingslayer.checkers.models import COMPARING_CAS_REGISTER
from kingslayer.checkers.objects.append import Append
from kingslayer.checkers.objects.growing_set import GrowingSet
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers import keyspace_oracle
from tests.checkers.agreement import verdict_of
from tests.checkers.brute_force import is_linearizable
from tests.checkers.linearizability import test_forward_against_oracle as general
from tests.checkers.model_specs import DrainSpec, KvSpec, PiecesSpec, PriorityQueueSpec
from tests.checkers.object_histories import crowded_history, small_history
from tests.checkers.object_specs import (
    AppendSpec,
    CounterSpec,
    IdsSpec,
    MutexSpec,
    QueueSpec,
    SetSpec,
    Spec,
    StackSpec,
    UnorderedQueueSpec,
)
from tests.checkers.random_histories import small_history as register_history
from tests.checkers.transaction_histories import try_one
from tests.checkers.transaction_oracle import CHECKERS

_BATCH = 200
_CROWDED = 1
_TRANSACTIONS = 20
_FEWER = {"crowded": _CROWDED, "transactions": _TRANSACTIONS}
"""By a word in the name, how many histories one batch has if they take long."""
_TELL_EVERY_S = 30.0


def _steps_bag(bag: frozenset[int], op: ModelOp) -> list[frozenset[int]]:
    if op.f == "enqueue":
        return [bag | {op.value}]
    if not bag:
        return [bag] if op.result in (None, "unknown") else []
    return [bag - {taken} for taken in bag if op.result in (taken, "unknown")]


BAG = nondeterministic("bag", frozenset(), _steps_bag, unknown="unknown")

NEAR_LINEAR: dict[str, tuple[Checker, Spec]] = {
    "append": (Append(), AppendSpec()),
    "counter": (Counter(), CounterSpec(1)),
    "counter of different steps": (Counter(), CounterSpec(1, 2, -1)),
    "fenced mutex": (FencedMutex(), MutexSpec(owned=True, fenced=True)),
    "fifo queue": (FifoQueue(), QueueSpec()),
    "fifo queue, drained": (FifoQueue(), DrainSpec(QueueSpec())),
    "growing ids": (GrowingIds(), IdsSpec(growing=True)),
    "kv": (KeyValue(), KvSpec()),
    "kv, appends of distinct pieces": (KeyValue(), PiecesSpec()),
    "mutex": (Mutex(), MutexSpec()),
    "owner mutex": (OwnerMutex(), MutexSpec(owned=True)),
    "priority queue": (PriorityQueue(), PriorityQueueSpec()),
    "priority queue, drained": (PriorityQueue(), DrainSpec(PriorityQueueSpec())),
    "set": (GrowingSet(), SetSpec(few=True)),
    "stack": (Stack(), StackSpec()),
    "unique ids": (UniqueIds(), IdsSpec(growing=False)),
    "unordered queue": (UnorderedQueue(), UnorderedQueueSpec()),
    "unordered queue, drained": (UnorderedQueue(), DrainSpec(UnorderedQueueSpec())),
    "a user's nondeterministic model": (Linearizable(BAG), UnorderedQueueSpec()),
}

INITIAL = 99
"""The initial value of registers in files."""

Choose = Callable[[int], int]


def _general(name: str, choose: Choose) -> None:
    general.agree(name, [general.case_of(name, choose, 4 + choose(9)) for _ in range(_BATCH)])


def _narrow(name: str, choose: Choose) -> None:
    with pytest.MonkeyPatch.context() as patch:
        general.narrow(patch)
        _general(name, choose)


def _near_linear(name: str, choose: Choose) -> None:
    checker, spec = NEAR_LINEAR[name]
    for _ in range(_BATCH):
        verdict_of(checker, spec, small_history(spec, choose, 4 + choose(6)))  # more would take the oracle hours


def _distinct_values(name: str, choose: Choose) -> None:
    comparing = name == "comparing"
    model = COMPARING_CAS_REGISTER if comparing else MODELS["cas-register"]
    for _ in range(_BATCH):
        history = register_history(choose, 4 + choose(9))
        codes = registers.decide(history, model).codes.tolist()
        if codes and codes[0] != registers.INELIGIBLE:
            text = "\n".join(msgspec.json.encode(op).decode() for op in history.events)
            assert (codes[0] == registers.VALID) == is_linearizable(history.events, comparing=comparing), text


def _initial_values(choose: Choose) -> None:
    """Check registers with an initial value, from a file. To the oracle, that value is null."""
    events: list[Op] = []
    expected = []
    for key in range(_BATCH):
        history = register_history(choose, 4 + choose(9))
        expected.append(is_linearizable(history.events, comparing=False))
        events += [_with_initial(op, key, len(events) + at) for at, op in enumerate(history.events)]
    with tempfile.NamedTemporaryFile(suffix=".jsonl") as file:
        file.write(b"\n".join(map(msgspec.json.encode, events)))
        file.flush()
        choices = detect.FormatChoices(keyed=False, initial=INITIAL, model="cas-register")
        history = detect.load(Path(file.name), choices=choices).history
    for key, rows in history.by_key():
        events = [event for row in rows.tolist() for event in history.operation(row).events]
        alone = History(sorted(events, key=lambda op: op.index), "one key")
        status = Linearizable(MODELS["cas-register"]).check(alone).status
        text = "\n".join(msgspec.json.encode(op).decode() for op in alone.events)
        assert status == ("valid" if expected[key] else "invalid"), text


def _with_initial(op: Op, key: int, index: int) -> Op:
    """Return an event of one register of many, with INITIAL in place of null."""
    value = op.value
    if op.f == "cas":
        value = [INITIAL if each is None else each for each in value]
    elif op.f == "read" and op.type == "ok" and value is None:
        value = INITIAL
    observed = INITIAL if op.observed is None else op.observed
    client = 1000 * key + int(op.process)
    return msgspec.structs.replace(op, key=key, index=index, time=index, process=client, value=value, observed=observed)


def _crowded(choose: Choose) -> None:
    """Check a correct object with hundreds of open operations. The oracle cannot, but "invalid" is certainly wrong."""
    for _ in range(_CROWDED):
        model, spec = list(general.OBJECTS.values())[choose(len(general.OBJECTS))]
        history = crowded_history(spec, choose)
        verdict = Linearizable(model, time_limit_s=0.5, max_configurations=2_000).check(history)
        text = "\n".join(msgspec.json.encode(op).decode() for op in history.events)
        assert verdict.status != "invalid", f"{verdict}\n{text}"


def _transactions(write: str, choose: Choose) -> None:
    rng = random.Random(choose(1 << 40))
    for _ in range(_TRANSACTIONS):
        try_one(write, rng)


def _keyspaces(choose: Choose) -> None:
    rng = random.Random(choose(1 << 40))
    for _ in range(_BATCH):
        keyspace_oracle.agree(rng)


def subjects() -> dict[str, Callable[[Choose], None]]:
    """Return the functions that try a batch, by the name of what they test."""
    models = [*general.REGISTERS, *general.OBJECTS]
    found: dict[str, Callable[[Choose], None]] = {f"general engine: {name}": partial(_general, name) for name in models}
    return (
        found
        | {f"general engine, narrow: {name}": partial(_narrow, name) for name in models}
        | {"general engine, crowded": _crowded, "registers with an initial value": _initial_values}
        | {f"near-linear: {name}": partial(_near_linear, name) for name in NEAR_LINEAR}
        | {f"transactions: {name}": partial(_transactions, name) for name in CHECKERS}
        | {"ordered keys with revisions": _keyspaces}
        | {f"distinct values: {name}": partial(_distinct_values, name) for name in general.REGISTERS}
    )


def main(seconds: float, seed: int, word: str = "") -> int:
    """Return how many histories were tried. A disagreement raises AssertionError."""
    print(f"seed {seed}", flush=True)
    rng = random.Random(seed)
    end, tell = time.monotonic() + seconds, time.monotonic() + _TELL_EVERY_S
    tried: Tally[str] = Tally()
    chosen = {name: attempt for name, attempt in subjects().items() if word in name}
    try:
        while time.monotonic() < end:
            for name, attempt in chosen.items():
                attempt(lambda below: int(rng.random() * below))
                tried[name] += next((count for word, count in _FEWER.items() if word in name), _BATCH)
            if time.monotonic() >= tell:
                tell += _TELL_EVERY_S
                print(f"{tried.total():,} histories, no disagreement", flush=True)
    except KeyboardInterrupt:
        pass
    for name, count in tried.items():
        print(f"{name:42} {count:12,}")
    print(f"{tried.total():,} histories, no disagreement", flush=True)
    return tried.total()


if __name__ == "__main__":
    main(
        float(sys.argv[1]) if len(sys.argv) > 1 else float("inf"),
        int(sys.argv[2]) if len(sys.argv) > 2 else time.time_ns(),
        sys.argv[3] if len(sys.argv) > 3 else "",
    )
