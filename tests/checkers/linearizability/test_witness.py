"""Witnesses of registers prove their anomaly, and every operation of them is necessary."""

from __future__ import annotations

import random

import msgspec
import pytest

from kingslayer.checkers import MODELS, checker_for
from kingslayer.checkers.linearizability import registers
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.witness import minimal_witness
from kingslayer.history.op import Op
from tests.checkers.brute_force import is_linearizable
from tests.checkers.drawn_history import draw
from tests.checkers.intervals import in_columns, split
from tests.checkers.random_histories import small_history


def _left_out(events: list[Op], kept: set[int]) -> list[Op]:
    """Return the history as if only the operations with an event in `kept` had a certain outcome.

    A write or cas that is left out has an unknown outcome; anything else that is left out is gone.
    """
    invocations: dict[object, Op] = {}
    result = []
    for op in events:
        if op.type == "invoke":
            invocations[op.process] = op
            result.append(op)
        elif op.index in kept:
            result.append(op)
        elif op.f == "read" or op.type == "fail":
            result.remove(invocations[op.process])
        else:
            place = result.index(invocations[op.process])
            lost = f"lost {op.index}"
            result[place] = msgspec.structs.replace(result[place], process=lost)
            result.append(msgspec.structs.replace(op, type="info", process=lost))
    return result


def _is_evidence(op: Op) -> bool:
    """Return whether an event tells what an operation did. A failed write is shown only to explain its value."""
    return op.type == "ok" or (op.type == "fail" and op.observed is not msgspec.UNSET)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("at_once", [0, 4096])
def test_witness_is_a_proof_and_minimal(seed: int, at_once: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """By the oracle, the witness alone is invalid, and it is valid without any one of its operations.

    This holds if all subsets of a proof are tried in one call, and if they are too many for that.
    """
    monkeypatch.setattr(registers, "_AT_ONCE", at_once)
    rng = random.Random(seed)
    proved = 0
    while proved < 70:
        history = small_history(rng.randrange)
        verdict = checker_for("cas-register", clock=lambda: 0.0).check(history)  # a witness has a time limit
        if verdict.status != "invalid":
            continue
        proved += 1
        (anomaly,) = verdict.anomalies
        completions = {index for index in anomaly.witness if _is_evidence(history.events[index])}
        assert not is_linearizable(_left_out(list(history.events), completions), comparing=False)
        for index in completions:
            assert is_linearizable(_left_out(list(history.events), completions - {index}), comparing=False)


def test_without_time_the_witness_is_all_that_proves_it() -> None:
    """If the time is over before the reduction begins, the witness has every operation that had returned."""
    history = draw("w4 : [-]", "w9 :     [-]", "r9 :         [-]", "r4 :         [-]", "r9 :             [-]")
    (item,) = split(history, MODELS["register"])
    over = SearchBudget(clock=lambda: 1.0, deadline_s=0.0, max_configurations=1_000)
    ops = in_columns([item.ops])
    assert minimal_witness(MODELS["register"], ops, 7, over)[:2] == ([0, 1, 2, 3], False)
    enough = SearchBudget(clock=lambda: 1.0, deadline_s=2.0, max_configurations=1_000)
    assert minimal_witness(MODELS["register"], ops, 7, enough)[:2] == ([0, 1, 3], True)
