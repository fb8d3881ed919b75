"""The last phase asks again for old keys of a user's primitive. Their refusals say nothing about liveness."""

import pytest

from kingslayer import History, Op
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.history.op import FINAL, RUN
from tests.addons.libraries.recipes import mutex


def take(process, key, outcome):
    return [{"process": process, "f": "take", "key": key, "type": kind} for kind in ("invoke", outcome)]


@pytest.mark.parametrize(("refused_key", "status"), [("old", "valid"), ("new", "unknown")])
def test_only_a_new_key_must_be_granted_after_the_faults(refused_key, status):
    events = [
        *take(0, "first", "ok"),
        *take(1, "old", "info"),
        {"process": RUN, "f": FINAL, "type": "invoke", "value": {"nodes": 1}},
        *take(0, "last", "ok"),
        *take(0, refused_key, "fail"),
        {"process": RUN, "f": FINAL, "type": "ok"},
    ]
    history = History([Op(index=index, time=index, **event) for index, event in enumerate(events)])
    assert Liveness(["take"], 10, exclusive=["take"], probed=mutex.operations).check(history).status == status
