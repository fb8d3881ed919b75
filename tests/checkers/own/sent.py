"""Fixed histories of a user's primitive, on one key."""

from typing import Any, NamedTuple

from msgspec import UNSET

from kingslayer import History, Op
from kingslayer.checkers.own.checker import OwnPromise


class Sent(NamedTuple):
    f: str
    begin_s: float
    outcome: Any = "ok"
    value: Any = None
    result: Any = None
    lasts_s: float = 0.1
    process: int | None = None


def history_of(requests):
    events = []
    for process, sent in enumerate(requests):
        common = {"process": process if sent.process is None else sent.process, "f": sent.f, "key": "k"}
        end = {"type": sent.outcome, "value": sent.result, "observed": None if sent.outcome == "fail" else UNSET}
        events.append(common | {"time": int(sent.begin_s * 1e9), "type": "invoke", "value": sent.value})
        events.append(common | {"time": int((sent.begin_s + sent.lasts_s) * 1e9)} | end)
    events.sort(key=lambda event: event["time"])
    return History([Op(index=index, **event) for index, event in enumerate(events)])


def status_of(primitive, *requests):
    return OwnPromise(primitive, primitive.promises[0]).check(history_of(requests)).status
