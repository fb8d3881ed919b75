"""The same records mean the same in every format."""

from random import Random

import pytest

from kingslayer.checkers import checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.addons.histories.saved_records import FORMS, as_events, checked

KEYS = [["a"], ["2.1", "2.10"], [1, 10], ["1e3", "1000.0", "01"], ["true", "TRUE", "none"], ["a,b", "\u00e9"]]
VALUES = [[1, 2, 3], ["x", "y z", "x,y"], [0.5, 1.25, -3], [True, "yes", 0], [[1, 2, 3], [], [1]]]
EXTRAS = [{}, {"latency_ms": 7}, {"host": "h1", "comment": "fine"}]


def random_records(random):
    """Return operations on registers, which overlap at random. Some reads are wrong, and some outcomes unknown."""
    keys, values, extras = random.choice(KEYS), random.choice(VALUES), random.choice(EXTRAS)
    times, state, records = sorted(random.sample(range(100), 12)), {}, []
    for process in range(6):
        start, end = times.pop(0), times.pop(random.randrange(min(2, len(times))))
        f, key, new = random.choice(("write", "read", "read", "cas")), random.choice(keys), random.choice(values)
        f = f if process else "write"
        seen = state.get(key) if random.random() < 0.8 else random.choice([None, *values])
        outcome = random.choices(("ok", "fail", "info"), (8, 1, 1))[0]
        value = {"write": new, "read": seen if outcome == "ok" else None, "cas": [seen, new]}[f]
        state |= {key: new} if f != "read" and outcome == "ok" else {}
        own = {"process": process, "type": outcome, "f": f, "key": key, "value": value, "node": f"n{process % 2}"}
        records.append(own | {"start": start, "end": end} | extras)
    return records


def operations(history):
    return [
        (op.process, op.node, op.f, str(op.key), op.value, each.outcome, each.answer and each.answer.value)
        for each in history.operations()
        for op in [each.invocation]
    ]


@pytest.mark.parametrize("seed", range(4))
def test_each_format_gives_the_operations_and_the_anomalies_of_the_records(tmp_path, seed):
    """Operations are written as single records in any order, as events, and as events with an index."""
    random, found = Random(seed), set()
    for _ in range(15):
        records = random_records(random)
        events = as_events(records)
        numbered = [each | {"index": at} for at, each in enumerate(events)]
        truth = History([Op(**{name: each[name] for name in Op.__struct_fields__[:8]}) for each in numbered])
        is_invalid = checker_for("cas-register").check(truth).status == "invalid"
        verdicts = set()
        for shape in (random.sample(records, len(records)), events, numbered):
            for form in FORMS:
                summary, history = checked(tmp_path, form(shape), "cas-register")
                assert operations(history) == operations(truth), form(shape)
                verdicts.add(summary.verdict)
        assert verdicts in ([{"invalid"}] if is_invalid else [{"valid"}, {"unknown"}]), records
        found |= verdicts
    assert found >= {"valid", "invalid"}
