"""Histories drawn as text: each line is an operation, and each column is a moment."""

from __future__ import annotations

import json
import re
from typing import Any

from kingslayer.history.history import History
from kingslayer.history.op import Op

_STEP_NS = 100_000_000
_LABEL = re.compile(r"(?:(?P<process>\d+) )?(?P<f>[a-z]+) ?(?P<value>[^!]*)(?P<failed>!?)(?P<observed>.*)")
_SHORT = {"r": "read", "w": "write", "c": "cas"}
_ANSWERED = ("read", "dequeue", "generate", "acquire")


def draw(*lines: str, key: Any = None) -> History:
    """Return the history that some lines draw. Each line is `label: timeline`.

    A label is the name of the operation and its value as JSON, such as `enqueue 4`, `read [1,2]` or `acquire`. For
    read, dequeue, generate and acquire the value is the answer, for others the argument. Before it may stand the
    process; otherwise it is the number of the line. `!` at the end means that it failed; a failed cas may say what it
    saw. Registers have short labels: `r4` reads 4, `w4` writes 4, `c4>9` is a cas from 4 to 9, and `-` is null.

    In a timeline, `[` is the invocation, `]` the completion and `?` a completion of unknown outcome. A `[` alone never
    completes. Of two events in one column, that of the upper line comes first.
    """
    events: list[tuple[int, int, dict[str, Any]]] = []
    for number, line in enumerate(lines):
        label, timeline = line.rsplit(":", 1)
        match = _LABEL.fullmatch(label.strip())
        assert match, label
        f = _SHORT.get(match["f"], match["f"])
        value = [_value(part) for part in match["value"].split(">")] if f == "cas" else _value(match["value"])
        asked = None if f in _ANSWERED else value
        call = {"process": int(match["process"] or number), "f": f, "key": key}
        events.append((timeline.index("["), number, call | {"type": "invoke", "value": asked}))
        end = max(timeline.find("]"), timeline.find("?"))
        if end >= 0:
            kind = "info" if timeline[end] == "?" else "fail" if match["failed"] else "ok"
            saw = {"observed": _value(match["observed"])} if match["observed"] else {}
            events.append((end, number, call | {"type": kind, "value": value if kind == "ok" else asked} | saw))
    events.sort(key=lambda event: event[:2])
    return History([Op(index=at, time=event[0] * _STEP_NS, **event[2]) for at, event in enumerate(events)], "drawing")


def _value(text: str) -> Any:
    return json.loads(text) if text.strip() not in ("", "-") else None
