"""Limits of time and memory: the verdict names the keys that they leave undecided, and hides no anomaly."""

from __future__ import annotations

import random
import subprocess
import sys
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import pytest

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers import MODELS, Linearizable, checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.platforms import IS_POSIX
from tests.checkers.drawn_history import draw
from tests.checkers.object_histories import crowded_history
from tests.checkers.object_specs import QueueSpec
from tests.wording import gives


def _hard_key(key: str, first_process: int, writes: int = 12, read: int = 3) -> list[dict[str, Any]]:
    """Return overlapping writes, half of which complete while a read is open. They need thousands of configurations.

    One value is written twice. Otherwise the method for distinct values would decide.
    """
    first = {"process": first_process, "f": "write", "key": key, "value": 0}
    calls = [{"process": first_process + n, "f": "write", "key": key, "value": n} for n in range(writes)]
    reader = {"process": first_process + 99, "f": "read", "key": key}
    events: list[dict[str, Any]] = [first | {"type": "invoke"}, first | {"type": "ok"}]
    events += [call | {"type": "invoke"} for call in calls]
    events += [reader | {"type": "invoke"}]
    events += [call | {"type": "ok"} for call in calls[::2]]
    events += [reader | {"type": "ok", "value": read}]
    return events + [call | {"type": "ok"} for call in calls[1::2]]


def _history(*parts: list[dict[str, Any]]) -> History:
    events = [fields for part in parts for fields in part]
    return History([Op(index=at, time=at, **fields) for at, fields in enumerate(events)])


def _stale_key(key: str, first_process: int) -> list[dict[str, Any]]:
    drawing = draw("w4 : [-]", "w9 :     [-]", "r4 :         [-]", key=key)
    names = ("type", "f", "key", "value")
    return [
        {name: getattr(op, name) for name in names} | {"process": first_process + int(op.process)}
        for op in drawing.events
    ]


def test_memory_limit_names_the_key_and_the_events(wording) -> None:
    """If the configurations are too many, the verdict is unknown and names the key, the limit and the events."""
    verdict = Linearizable(MODELS["register"], max_configurations=20).check(_history(_hard_key("k1", 0)))
    assert verdict.status == "unknown"
    wording(verdict.reasons, "k1", 20, 2, 15)
    assert not verdict.anomalies


def test_time_limit_is_measured_by_the_clock_that_is_given(wording) -> None:
    """If the time is over, the verdict is unknown and names the limit."""
    ticks = count()
    checker = Linearizable(MODELS["register"], time_limit_s=5.0, clock=lambda: float(next(ticks)))
    verdict = checker.check(_history(*(_hard_key(f"k{key}", 1000 * key) for key in range(20))))
    assert verdict.status == "unknown"
    assert len(verdict.reasons) == 11
    wording(verdict.reasons[0], "5 s")
    wording(verdict.reasons[-1], 9)


def test_a_hard_key_hides_no_anomaly(wording) -> None:
    """An invalid key after an undecided one is found, and the undecided one is named."""
    history = _history(_hard_key("hard", 0), _stale_key("bad", 1000))
    verdict = Linearizable(MODELS["register"], max_configurations=20).check(history)
    assert verdict.status == "invalid"
    assert [anomaly.key for anomaly in verdict.anomalies] == ["bad"]
    wording(verdict.reasons[0], "hard")


def _add(process: int, key: str, value: int) -> dict[str, Any]:
    return {"process": process, "f": "add", "key": key, "value": value}


def test_a_key_that_takes_long_leaves_time_for_the_others() -> None:
    """A hard key gets only its share of the time, so an invalid key after it is found."""
    adds = [_add(number, "hard", 1 << number) for number in range(16)]
    read = {"process": 99, "f": "read", "key": "hard"}
    hard = [call | {"type": "invoke"} for call in [*adds, read]]
    hard += [read | {"type": "ok", "value": -1}, *(call | {"type": "ok"} for call in adds)]
    one, late = _add(1000, "bad", 1), {"process": 1000, "f": "read", "key": "bad"}
    bad = [one | {"type": "invoke"}, one | {"type": "ok"}, late | {"type": "invoke"}, late | {"type": "ok", "value": 7}]
    ticks = count()
    checker = Linearizable(MODELS["counter"], time_limit_s=20.0, clock=lambda: next(ticks) / 10)
    verdict = checker.check(_history(hard, bad))
    assert verdict.status == "invalid"
    assert [anomaly.key for anomaly in verdict.anomalies] == ["bad"]
    assert gives(verdict.reasons[0], "hard", "time limit")


def test_an_unknown_operation_is_an_error(wording) -> None:
    """An operation that the model does not know is an error, which names the known ones."""
    with wording.raises(UsageError, "register", "read", "write", "cas"):
        checker_for("register").check(draw("c1>2 : [-]"))


def test_a_cas_without_two_values_is_an_error(wording) -> None:
    """A cas whose value is not [old, new] is an error, which names the event."""
    event = {"process": 1, "f": "cas", "key": "k", "value": 7}
    with wording.raises(HistoryError, "event 0", "cas", 7):
        checker_for("cas-register").check(_history([event | {"type": "invoke"}, event | {"type": "ok"}]))


def test_an_unknown_model_is_an_error(wording) -> None:
    """The error names the known models."""
    with pytest.raises(UsageError) as caught:
        checker_for("queue")
    assert caught.value.hint is not None
    wording(caught.value.hint, "register", "cas-register")


NO_MEMORY = """
import resource, sys
from pathlib import Path
from kingslayer import History
from kingslayer.checkers import MODELS, Linearizable

history = History.load(Path(sys.argv[1]))
resource.setrlimit(resource.RLIMIT_AS, (400 << 20, 400 << 20))
verdict = Linearizable(MODELS["fifo-queue"], time_limit_s=600).check(history)
print(verdict.status, *verdict.reasons)
"""


@pytest.mark.skipif(not IS_POSIX, reason="the test limits memory with setrlimit, which Windows lacks")
def test_a_process_without_memory_does_not_decide(tmp_path: Path) -> None:
    """If the system refuses more memory, the verdict is unknown, and no MemoryError escapes."""
    rng = random.Random(1)
    crowded = crowded_history(QueueSpec(), lambda below: int(rng.random() * below))
    path = tmp_path / "history.jsonl"
    path.write_text("".join(f"{msgspec.json.encode(op).decode()}\n" for op in crowded.events))
    done = subprocess.run([sys.executable, "-c", NO_MEMORY, path], capture_output=True, text=True, check=False)
    assert gives(done.stdout, "unknown", "undecided", "memory"), done
