"""Operations that are read by columns are the same as those that are read one by one."""

from __future__ import annotations

import random

import msgspec
import pytest

from kingslayer.checkers.linearizability.operations import read
from kingslayer.history.history import History
from tests.checkers.intervals import in_columns, split
from tests.checkers.linearizability.test_forward_against_oracle import OBJECTS
from tests.checkers.object_histories import small_history


@pytest.mark.parametrize("name", OBJECTS)
def test_columns_say_what_the_events_say(name: str) -> None:
    """Both readings have the same operations in the same order, for all keys together and for each key."""
    model, spec = OBJECTS[name]
    rng = random.Random(name)
    for _ in range(30):
        parts = [small_history(spec, rng.randrange, 20) for _ in range(3)]
        events = [
            msgspec.structs.replace(op, key=f"k{key}", process=1000 * key + int(op.process))
            for key, part in enumerate(parts)
            for op in part.events
        ]
        history = History([msgspec.structs.replace(op, index=at) for at, op in enumerate(events)])
        keys = split(history, model)
        expected = in_columns([item.ops for item in keys])
        found = read(history, model)
        assert [found[place] for place in range(len(found))] == [expected[place] for place in range(len(expected))]
        assert found.offsets.tolist() == expected.offsets.tolist()
        for number, item in enumerate(keys):
            ops = found.of(number)
            assert [ops[place] for place in range(len(ops))] == item.ops
            assert set(ops.kinds) == {each.op for each in item.ops}
