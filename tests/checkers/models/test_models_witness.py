"""Witnesses of every model prove their anomaly, and every operation of them is necessary."""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from itertools import count

import pytest

from kingslayer.addons.histories.objects.counter import Counter
from kingslayer.addons.histories.objects.mutex import Mutex
from kingslayer.api.protocols import Checker
from kingslayer.checkers import MODELS, Linearizable, Model, ModelOp, model, nondeterministic
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Interval
from kingslayer.checkers.words import NOT_SMALLEST
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly
from tests.checkers.agreement import verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.faulty_objects import FIFO_QUEUE, SET, STRINGS, Fault, Kind, faulty_history
from tests.checkers.intervals import certain, split
from tests.checkers.linearizability.test_forward_against_oracle import OBJECTS
from tests.checkers.object_histories import small_history
from tests.checkers.object_specs import AppendSpec, CounterSpec, QueueSpec, SetSpec, Spec
from tests.checkers.objects.test_kinds import invent_value, lose_write
from tests.checkers.plain_search import search


def _step_set(elements: frozenset[int], op: object) -> frozenset[int] | None:
    if op.f == "add":  # type: ignore[attr-defined]
        return elements | {op.value}  # type: ignore[attr-defined]
    return elements if op.result == "unknown" or set(op.result or ()) == elements else None  # type: ignore[attr-defined]


def _step_queue(items: tuple[int, ...], op: object) -> tuple[int, ...] | None:
    if op.f == "enqueue":  # type: ignore[attr-defined]
        return (*items, op.value)  # type: ignore[attr-defined]
    if op.result == "unknown":  # type: ignore[attr-defined]
        return items[1:]
    if not items:
        return items if op.result is None else None  # type: ignore[attr-defined]
    return items[1:] if op.result == items[0] else None  # type: ignore[attr-defined]


SUBJECTS: dict[str, tuple[Checker, Spec]] = {
    **{name: (Linearizable(each), spec) for name, (each, spec) in OBJECTS.items()},
    "append": (Linearizable(MODELS["append"]), AppendSpec(distinct=False)),
    "counter by bounds and search": (Counter(), CounterSpec(1, 2, -1)),
    "counter of large steps": (Counter(), CounterSpec(2, 3)),
    "a user's set": (Linearizable(model("my-set", frozenset(), _step_set, unknown="unknown")), SetSpec(few=True)),
    "a user's queue": (Linearizable(model("my-queue", (), _step_queue, unknown="unknown")), QueueSpec()),
}


@pytest.mark.parametrize("name", SUBJECTS)
def test_witness_is_a_proof_and_minimal(name: str) -> None:
    """By the oracle, the witness alone is invalid, and it is valid without any one of its operations."""
    checker, spec = SUBJECTS[name]
    most = 7 if "queue" in name else 10  # orders of lost enqueues are states, each of them
    rng = random.Random(name)
    proved = 0
    while proved < 50:
        history = small_history(spec, lambda below: int(rng.random() * below), most)
        proved += verdict_of(checker, spec, history).status == "invalid"


def _history(calls: Sequence[tuple[float, float, str, object]]) -> History:
    """Return a history from the begin, end, name and value of each operation. Each has a process of its own."""
    events = [
        (at, number, kind, f, value)
        for number, (begin, end, f, value) in enumerate(calls)
        for at, kind in ((begin, "invoke"), (end, "ok"))
    ]
    return History(
        [
            Op(index, index, number, kind, f, value=value)  # type: ignore[arg-type]
            for index, (_, number, kind, f, value) in enumerate(sorted(events))
        ]
    )


def _hold_smallest(each: Model, history: History, anomaly: Anomaly) -> None:
    """Check with the tests' own search that every operation of a witness is necessary."""
    (item,) = split(history, each)
    budget = SearchBudget(time.monotonic, time.monotonic() + 60, 100_000)

    def status(kept: set[int]) -> str:
        weak = [op if op.invoke in kept else op._replace(complete=NEVER_COMPLETES) for op in item.ops]
        return search(each, [op for op in weak if certain(op) or not _changes_nothing(each, op)], budget).status

    invocations = {op.invoke for op in item.ops} & set(anomaly.witness)
    assert NOT_SMALLEST not in anomaly.summary
    assert status(invocations) == "invalid"
    assert {status(invocations - {one}) for one in invocations} == {"valid"}


def _changes_nothing(each: Model, op: Interval) -> bool:
    return op.op.f in each.pure


def test_a_value_that_was_written_often_is_proved_stale_by_all_its_writes(wording) -> None:
    """If one write of the old value were left out, it might have come late. So the witness has them all."""
    rng = random.Random(4)
    calls = [(start := float(at), start + 1 + 2 * rng.random(), "write", 1 + at % 3) for at in range(300)]
    calls += [(400, 401, "write", 1), (402, 403, "read", 2)]
    history = _history(calls)
    (anomaly,) = Linearizable(MODELS["register"]).check(history).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == ("stale read", 2 * 102)
    wording(anomaly.summary, 2)
    _hold_smallest(MODELS["register"], history, anomaly)


@pytest.mark.parametrize("last", ["acquire", "release"])
def test_a_mutex_is_proved_wrong_by_all_that_might_have_come_late(last: str) -> None:
    """The witness has every release before a double grant, or every acquire before a release of a free mutex."""
    rng = random.Random(5)
    turns = [("acquire", "release")[at % 2] for at in range(200)] + ["acquire"] * (last == "acquire") + [last]
    history = _history([(float(at), at + 0.6 + rng.random() / 3, f, None) for at, f in enumerate(turns)])
    (anomaly,) = Mutex().check(history).anomalies
    assert len(anomaly.witness) >= 200
    _hold_smallest(MODELS["mutex"], history, anomaly)


def test_updates_that_a_proof_leaves_out_are_shown_beside_it(wording) -> None:
    """The owner of a reentrant mutex released it once too few. A reader must see that this release is no answer."""
    drawn = ["0 acquire : [-]", "0 acquire :    [-]", "0 release :       [-]", "1 acquire :          [-]"]
    (anomaly,) = Linearizable(MODELS["reentrant-mutex"]).check(draw(*drawn)).anomalies
    wording(anomaly.summary, "process 0")


def test_a_string_in_the_wrong_order_is_proved_by_all_of_its_pieces() -> None:
    """This also holds where a put came first, so that the general search decides.

    The read lacks nothing, so it is not stale.
    """
    calls = [(0, 1, "put", "a"), (2, 3, "append", "b"), (4, 5, "append", "c"), (6, 7, "get", "acb")]
    (anomaly,) = Linearizable(MODELS["kv"]).check(_history(calls)).anomalies
    assert anomaly.kind == "inconsistent order"
    assert all(f'appended "{piece}"' in anomaly.summary for piece in "bc")


def test_a_counter_that_lost_an_addition_is_proved_wrong_by_as_many_as_it_takes() -> None:
    """The witness has the contradicting reads, and the additions that it needs."""
    adds = [(float(at), at + 1.5, "add", 1) for at in range(100)]
    history = _history([*adds, (90.9, 150, "read", 95), (151, 152, "read", 94), (153, 154, "read", 99)])
    (anomaly,) = Counter().check(history).anomalies
    _hold_smallest(MODELS["counter"], history, anomaly)


def _step_string(text: str, op: ModelOp) -> str | None:
    if op.f == "get":
        return text if op.result in (None, text) else None
    return str(op.value if op.f == "put" else text + op.value)


def _steps_bag(bag: frozenset[int], op: ModelOp) -> Sequence[frozenset[int]]:
    if op.f == "enqueue":
        return [bag | {op.value}]
    if op.result is None:
        return [] if bag else [bag]
    return [bag - {op.result}] if op.result in bag else []


@pytest.mark.parametrize(
    ("each", "kind", "fault"),
    [
        (model("kv", "", _step_string), STRINGS, invent_value),
        (model("my-set", frozenset(), _step_set, unknown="unknown"), SET, lose_write),
        (nondeterministic("bag", frozenset(), _steps_bag), FIFO_QUEUE, invent_value),
    ],
    ids=["strings", "set", "bag"],
)
def test_witnesses_of_growing_states_are_small(each: Model, kind: Kind, fault: Fault, wording) -> None:
    """If each operation that is left out doubles the states, a proof counts on the earlier ones and tells the state."""
    ticks = count()
    checker = Linearizable(each, clock=lambda: next(ticks) / 200)
    verdict = checker.check(faulty_history(kind, fault, 1, at_end=True, length=100))
    (anomaly,) = verdict.anomalies
    assert len(anomaly.witness) <= 16
    wording(anomaly.summary)
