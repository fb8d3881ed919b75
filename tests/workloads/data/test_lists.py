"""The workloads `set` and `append`: their operations and their client."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from typing import Any

import pytest
from msgspec import UNSET

from kingslayer.api.errors import ContractError, Definite, Indefinite
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.objects.append import Append
from kingslayer.checkers.objects.growing_set import GrowingSet
from kingslayer.history.op import Call
from kingslayer.workloads import find
from kingslayer.workloads.data.append import OPS_PER_KEY
from tests.workloads.data.test_register import asked

GROW = {"set": "add", "append": "append"}


@pytest.mark.parametrize("name", GROW)
def test_elements_are_unique_on_their_key_and_keys_rotate(name: str) -> None:
    """Half of the operations add the elements 1, 2, … to a key, and half read it, OPS_PER_KEY in all."""
    sent, count = defaultdict(list), Counter[Any]()
    for _, call in asked(find(name)({}).generator(), 4000):
        count[call.key] += 1
        if call.f == GROW[name]:
            sent[call.key].append(call.value)
    assert all(elements == list(range(1, len(elements) + 1)) for elements in sent.values())
    assert max(count.values()) == OPS_PER_KEY
    assert sum(map(len, sent.values())) == pytest.approx(2000, abs=200)


@pytest.mark.parametrize("name", GROW)
def test_the_final_reads_are_of_every_key_that_was_used(name: str) -> None:
    """The final operations read each key once."""
    workload = find(name)({})
    used = {call.key for _, call in asked(workload.generator(), 1000)}
    final = [call for _, call in asked(workload.final(), 1000)]
    assert Counter(call.key for call in final) == dict.fromkeys(used, 1)
    assert {call.f for call in final} == {"read"}


class Scripted:
    """A register with a value, which records its calls and can fail a compare-and-set."""

    def __init__(self, value: Any, failure: Exception | None = None) -> None:
        self.value, self.failure = value, failure
        self.calls: list[tuple[Any, ...]] = []

    async def open(self) -> None: ...

    async def close(self) -> None: ...

    async def read(self, key: Any) -> Any:
        self.calls.append(("read", key))
        return self.value

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        self.calls.append(("cas", key, old, new))
        if self.failure:
            raise self.failure


@pytest.mark.parametrize("name", GROW)
@pytest.mark.parametrize("before", [None, [1, 2]])
def test_growing_is_a_read_and_one_cas_of_what_was_read(name: str, before: list[int] | None, wording) -> None:
    """The new list is the one that was read with the element at its end. A missing list is empty."""
    register = Scripted(before)
    client = find(name)({}).client(register)
    assert asyncio.run(client.invoke(Call(GROW[name], "k", 3))) == 3
    assert register.calls == [("read", "k"), ("cas", "k", before, [*(before or []), 3])]
    assert asyncio.run(client.invoke(Call("read", "k"))) == (before or [])
    with wording.raises(ContractError, "enqueue"):
        asyncio.run(client.invoke(Call("enqueue", "k", 3)))


@pytest.mark.parametrize("name", GROW)
@pytest.mark.parametrize("failure", [Definite("the value differs", observed=[1]), Indefinite("connection lost")])
def test_a_lost_race_is_definite_and_an_unknown_cas_is_not(name: str, failure: Exception) -> None:
    """The operation has the outcome of its compare-and-set, which is tried once, and observes no list."""
    register = Scripted([], failure)
    with pytest.raises(type(failure)) as caught:
        asyncio.run(find(name)({}).client(register).invoke(Call(GROW[name], "k", 1)))
    assert [call[0] for call in register.calls] == ["read", "cas"]
    assert caught.value.observed is UNSET  # type: ignore[attr-defined]


def test_each_is_checked_as_what_it_is() -> None:
    """Sets are checked without the order of their elements, lists with it."""
    assert [type(checker) for checker in find("set")({}).checkers()] == [GrowingSet, Liveness]
    assert [type(checker) for checker in find("append")({}).checkers()] == [Append, Liveness]
