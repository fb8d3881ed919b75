"""Histories of tasks written as text: a line for each operation, with its begin and end in tenths of a second."""

from __future__ import annotations

import json
from typing import Any

from msgspec import UNSET

from kingslayer.history.history import History
from tests.checkers.histories import NEVER, Did, history

STEP_NS = 100_000_000


def draw(*lines: str) -> History:
    """Return the history of these operations, each written as `label @ begin-end`, each by a process of its own.

    Labels, in words, and after them a `!` where it failed, `!!` where it failed because it saw nothing to claim:

    - `submit t1 {"retries_max": 1}`: with any of a task's attributes;
    - `claim t1 w1 1`, `next t1 w1 1`: of this task or of any, by w1, at epoch 1; `cpu` after it: what w1 can do;
    - `complete t1 w1 1 "result"`, `fail t1 w1 1`: of w1's claim at epoch 1;
    - `offer t1 w1 1 w2 2`, `steal t1 w1 1 w2 2`: w1's claim at epoch 1 goes to w2 at epoch 2; `cpu` as above;
    - `status t1 claimed 1`, with a result after it; `status t1 -`: no such task.

    Times: `3-5`; `3-5?` a completion of unknown outcome; `3-` never completes.
    """
    done = []
    for line in lines:
        label, times = line.rsplit(" @ ", 1)
        f, key, value, answer = _read(label.rstrip("!").split(" "))
        begin, end = times.split("-")
        kind = "info" if end.endswith("?") else "fail" if label.endswith("!") else "ok"
        if kind == "fail":
            answer = None if label.endswith("!!") else UNSET
        done.append(Did(f, key, value, kind, answer, int(begin), int(end.rstrip("?")) if end else NEVER))
    return history(done, STEP_NS)


def _read(words: list[str]) -> tuple[str, str | None, Any, Any]:
    """Return f, the key, what was asked, and what was answered."""
    f, task, *rest = words
    if f == "submit":
        value: Any = {"id": task} | (json.loads(" ".join(rest)) if rest else {})
        return f, task, value, value
    if f == "status":
        state, *more = rest
        seen = None if state == "-" else {"state": state, "epoch": int(more[0])}
        if seen is not None and len(more) > 1:
            seen["result"] = json.loads(more[1])
        return f, task, None, seen
    worker, number, *more = rest
    if f in ("claim", "next"):
        key = task if f == "claim" else None
        asked: dict[str, Any] = {"worker": worker, "capabilities": more}
        return "claim", key, asked, {"task": task, "worker": worker, "epoch": int(number)}
    asked = {"worker": worker, "epoch": int(number)}
    if f in ("offer", "steal"):
        to, epoch, *capabilities = more
        asked |= {"to": to} | ({"capabilities": capabilities} if f == "steal" else {})
        return f, task, asked, {"task": task, "worker": to, "epoch": int(epoch)}
    asked |= {"result": json.loads(more[0]) if more else None} if f == "complete" else {"error": "no luck"}
    return f, task, asked, asked
