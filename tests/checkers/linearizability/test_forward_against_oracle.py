"""The general search gives the oracle's verdicts for each model, compiled and as plain Python."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer._kernels import plain
from kingslayer.checkers import MODELS, Model
from kingslayer.checkers._kernels import forward as compiled
from kingslayer.checkers.linearizability import forward, search
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Interval
from kingslayer.checkers.models import COMPARING_CAS_REGISTER, semaphore
from kingslayer.history.history import History
from tests.checkers.brute_force import is_linearizable
from tests.checkers.intervals import in_columns, split
from tests.checkers.model_specs import (
    KvSpec,
    MultiRegisterSpec,
    PriorityQueueSpec,
    ReentrantSpec,
    SemaphoreSpec,
    TaskSpec,
)
from tests.checkers.object_histories import is_explained, small_history, tries
from tests.checkers.object_specs import AppendSpec, CounterSpec, MutexSpec, QueueSpec, SetSpec, Spec
from tests.checkers.random_histories import small_history as register_history
from tests.seeds import seed_count

_BATCH = 500
_BATCHES = seed_count(3, gate=1)

OBJECTS: dict[str, tuple[Model, Spec]] = {
    "multi-register": (MODELS["multi-register"], MultiRegisterSpec()),
    "mutex": (MODELS["mutex"], MutexSpec()),
    "owner-mutex": (MODELS["owner-mutex"], MutexSpec(owned=True)),
    "fenced-mutex": (MODELS["fenced-mutex"], MutexSpec(owned=True, fenced=True)),
    "reentrant-mutex": (MODELS["reentrant-mutex"], ReentrantSpec()),
    "semaphore:1": (semaphore(1), SemaphoreSpec(1)),
    "semaphore:3": (semaphore(3), SemaphoreSpec(3)),
    "set": (MODELS["set"], SetSpec(few=True)),
    "fifo-queue": (MODELS["fifo-queue"], QueueSpec()),
    "priority-queue": (MODELS["priority-queue"], PriorityQueueSpec()),
    "counter": (MODELS["counter"], CounterSpec(1, 2, -1)),
    "append": (MODELS["append"], AppendSpec(distinct=False)),
    "kv": (MODELS["kv"], KvSpec()),
    "task": (MODELS["task"], TaskSpec()),
}
REGISTERS = {"cas-register": MODELS["cas-register"], "comparing": COMPARING_CAS_REGISTER}

Case = tuple[History, list[Interval], str]
"""A history, its operations as the model reads them, and the oracle's verdict."""


def _object_case(name: str, choose: Callable[[int], int], most: int) -> Case:
    model, spec = OBJECTS[name]
    history = small_history(spec, choose, most)
    keys = split(history, model)
    return history, keys[0].ops if keys else [], "valid" if is_explained(spec, tries(history)) else "invalid"


def _register_case(name: str, choose: Callable[[int], int], most: int) -> Case:
    history = register_history(choose, most)
    keys = split(history, REGISTERS[name])
    expected = is_linearizable(history.events, comparing=name == "comparing")
    return history, keys[0].ops if keys else [], "valid" if expected else "invalid"


def case_of(name: str, choose: Callable[[int], int], most: int = 8) -> Case:
    return (_register_case if name in REGISTERS else _object_case)(name, choose, most)


def agree(name: str, cases: Sequence[Case], module: object = compiled) -> None:
    model = REGISTERS[name] if name in REGISTERS else OBJECTS[name][0]
    ops, useful = search._useful(model, in_columns([ops for _, ops, _ in cases]))
    budget = SearchBudget(time.monotonic, time.monotonic() + 600, 1_000_000)
    engine = forward.Engine(model, ops, useful, budget, module=module)
    for number, (outcome, case) in enumerate(zip(engine.decide_easy(), cases, strict=True)):
        found = outcome or engine.decide(number, budget.deadline_s)
        text = "\n".join(msgspec.json.encode(op).decode() for op in case[0].events)
        assert found.status == case[2], f"{name}: {found}\n{text}"


def _levels(*levels: tuple[int, int, int]) -> tuple[forward._Level, ...]:
    return tuple(forward._Level(*level) for level in levels)


def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the beams so narrow that small histories need every method that large ones need."""
    monkeypatch.setattr(forward, "_BEAM", 1)
    monkeypatch.setattr(forward, "_LEVELS", _levels((1, 3, 1), (2, 6, 1), (17, 6, 1)))
    monkeypatch.setattr(forward, "_VAGUE_LEVELS", _levels((1, 3, 17), (2, 6, 1), (17, 6, 33)))
    monkeypatch.setattr(forward, "_MARK_EVERY", 2)
    monkeypatch.setattr(forward, "_AHEAD", 2)
    monkeypatch.setattr(search, "_MANY", 0)
    monkeypatch.setattr(forward, "_OPEN", 1)


@pytest.fixture(params=["wide", "narrow"])
def levels(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The search as it is, and one with narrow beams."""
    if request.param == "narrow":
        narrow(monkeypatch)


@pytest.mark.parametrize("name", [*REGISTERS, *OBJECTS])
@pytest.mark.usefixtures("levels")
def test_small_histories_get_the_oracles_verdict(name: str, request: pytest.FixtureRequest) -> None:
    """1,000 histories of each model, and 3,000 in the soak, get the verdict that trying every order gives.

    Half of them with beams that do, half with beams that do not; 500 of each half in the kernel's plain form too.
    fuzz_checkers.py tries far more; that fewer notice a broken engine is shown by test_forward_mutations.py.
    """
    rng = random.Random(request.node.name)
    verdicts = []
    for batch in range(_BATCHES):
        cases = [case_of(name, lambda below: int(rng.random() * below)) for _ in range(_BATCH)]
        agree(name, cases)
        if batch % 3 == 0:
            agree(name, cases, plain("kingslayer.checkers._kernels.forward"))
        verdicts += [expected for _, _, expected in cases]
    assert min(verdicts.count("valid"), verdicts.count("invalid")) > len(verdicts) / 20, "both are well tried"


@pytest.mark.parametrize("name", [*REGISTERS, *OBJECTS])
@pytest.mark.usefixtures("levels")
def test_longer_histories_get_the_oracles_verdict(name: str, request: pytest.FixtureRequest) -> None:
    """Histories of up to 24 operations get the verdict that trying every order gives."""
    rng = random.Random(request.node.name)
    agree(name, [case_of(name, lambda below: int(rng.random() * below), most=24) for _ in range(100)])


def test_threads_give_the_oracles_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    """Several threads give the same verdicts as one."""
    narrow(monkeypatch)
    monkeypatch.setattr(search, "_ALONE_BELOW", 0)
    monkeypatch.setattr(forward, "_LONG", 0)
    monkeypatch.setattr(search, "cpu_count", lambda: 4)
    rng = random.Random(5)
    cases = [case_of("comparing", lambda below: int(rng.random() * below)) for _ in range(_BATCH)]
    budget = SearchBudget(time.monotonic, time.monotonic() + 600, 1_000_000)
    outcomes = search.decide(COMPARING_CAS_REGISTER, in_columns([ops for _, ops, _ in cases]), budget)
    assert [outcome.status for outcome in outcomes] == [expected for _, _, expected in cases]


@given(st.sampled_from([*REGISTERS, *OBJECTS]), st.data())
def test_any_history_gets_the_oracles_verdict(name: str, data: st.DataObject) -> None:
    """Hypothesis finds no small history on which the search and the oracle differ."""
    case = case_of(name, lambda below: data.draw(st.integers(0, below - 1)), most=12)
    agree(name, [case])
    agree(name, [case], plain("kingslayer.checkers._kernels.forward"))
