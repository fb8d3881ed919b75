"""The smallest example of each anomaly gets that anomaly's name.

In an example, `;` separates operations that happen one after the other, and `&` separates concurrent ones. A result
follows the arrow, a number before an operation is its process, and `@5` is a revision.
"""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from kingslayer.api.protocols import Checker
from kingslayer.checkers import checker_for
from kingslayer.checkers.transactions.levels import LEVELS
from kingslayer.history.history import History
from kingslayer.history.op import Op

OPERATION = re.compile(r"(?:(?P<process>\d+) )?(?:(?P<type>info|fail) )?(?:@(?P<revision>\d+) )?(?P<rest>.*)")

EXAMPLES = [
    ("register", "stale read", "write 1; write 2; read → 1"),
    ("cas-register", "stale read", "write 1; write 2; read → 1"),
    ("register", "lost update", "write 1; write 2; read → 1; read → 1"),
    ("cas-register", "lost update", "write 1; write 2; read → 1; read → 1"),
    ("register", "resurrected value", "write 1; info write 2; read → 2; read → 1; read → 1"),
    ("cas-register", "resurrected value", "write 1; info write 2; read → 2; read → 1; read → 1"),
    ("register", "value never written", "write 1; read → 2"),
    ("cas-register", "value never written", "write 1; read → 2"),
    ("register", "future read", "read → 1; write 1"),
    ("cas-register", "future read", "read → 1; write 1"),
    ("multi-register", "stale read", 'write {"x":1}; write {"x":2}; read → {"x":1}'),
    ("kv", "stale read", 'put "a"; put "b"; get → "a"'),
    ("mutex", "double grant", "acquire; acquire"),
    ("mutex", "released while free", "release"),
    ("owner-mutex", "released without holding", "0 acquire; 1 release"),
    ("fenced-mutex", "tokens went back", "0 acquire → 2; 0 release; 1 acquire → 1"),
    ("reentrant-mutex", "double grant", "0 acquire; 1 acquire"),
    ("semaphore:1", "double grant", "0 acquire; 1 acquire"),
    ("set", "element never added", "read → [1]"),
    ("set", "stale read", "add 1; read → []; read → [1]"),
    ("set", "element vanished", "add 1; read → [1]; read → []"),
    ("set", "lost element", "add 1; read → []"),
    ("set", "reads disagree", "add 1 & add 2 & read → [1] & read → [2]"),
    ("set-full", "lost element", "add 1; read → []"),
    ("set-full", "element vanished", "add 1; read → [1]; read → []"),
    ("set-full", "duplicate element", "add 1; read → [1,1]"),
    ("set-full", "element never added", "read → [1]"),
    ("set-final", "lost element", "add 1; read → []"),
    ("append", "element never appended", "read → [1]"),
    ("append", "duplicate element", "append 1; read → [1,1]"),
    ("append", "inconsistent order", "append 1 & append 2; read → [1,2]; read → [2,1]"),
    ("append", "stale read", "append 1; read → []; read → [1]"),
    ("append", "lost append", "append 1; read → []"),
    ("fifo-queue", "never enqueued", "dequeue → 1"),
    ("fifo-queue", "dequeued twice", "enqueue 1; dequeue → 1; dequeue → 1"),
    ("fifo-queue", "dequeued out of order", "enqueue 1; enqueue 2; dequeue → 2; dequeue → 1"),
    ("fifo-queue", "lost element", "enqueue 1; enqueue 2; dequeue → 2"),
    ("fifo-queue", "element missed", "enqueue 1; dequeue → null"),
    ("unordered-queue", "element missed", "enqueue 1; dequeue → null"),
    ("total-queue", "lost element", "enqueue 1; drain → []"),
    ("priority-queue", "dequeued out of order", "enqueue 1; enqueue 2; dequeue → 2"),
    ("stack", "popped out of order", "push 1; push 2; pop → 1"),
    ("stack", "never pushed", "pop → 1"),
    ("stack", "popped twice", "push 1; pop → 1; pop → 1"),
    ("unique-ids", "id given twice", "generate → 1; generate → 1"),
    ("growing-ids", "ids went back", "generate → 2; generate → 1"),
    ("counter", "counter out of bounds", "add 1; read → 2"),
    ("counter-bounds", "counter out of bounds", "add 1; read → 2"),
    ("task", "double claim", "submit; claim → 1; claim → 1"),
    ("task", "stale completion", "submit; 1 claim → 1; 2 claim → 2; 1 complete 1"),
    ("task", "submitted twice", "submit; submit"),
    ("task", "stale status", 'submit; claim → 1; status → "submitted"'),
    ("bank", "wrong total", 'read → {"a":1}; read → {"a":2}'),
    ("bank", "wrong accounts", 'read → {"a":1}; read → {"b":1}'),
    ("bank", "negative balance", 'read → {"a":-1}'),
    (
        "long-fork",
        "read skew (G-nonadjacent)",
        '["w","x",1] & ["w","y",1] & ["r","x",1] ["r","y",null] & ["r","x",null] ["r","y",1]',
    ),
    (
        "read-uncommitted",
        "write cycle (G0)",
        '["append","x",1] ["append","y",1] & ["append","x",2] ["append","y",2] & ["r","x",[1,2]] ["r","y",[2,1]]',
    ),
    ("read-uncommitted", "inconsistent order", '["append","x",1] & ["append","x",2] & ["r","x",[1]] & ["r","x",[2,1]]'),
    ("read-uncommitted", "duplicate element", '["append","x",1] & ["r","x",[1,1]]'),
    ("read-committed", "aborted read (G1a)", 'fail ["append","x",1] & ["r","x",[1]]'),
    ("read-committed", "intermediate read (G1b)", '["append","x",1] ["append","x",2] & ["r","x",[1]]'),
    (
        "read-committed",
        "circular information flow (G1c)",
        '["append","x",1] ["r","y",[2]] & ["append","y",2] ["r","x",[1]]',
    ),
    ("read-committed", "future read", '["r","x",[1]] ["append","x",1]'),
    ("cursor-stability", "lost update", '["r","x",[]] ["append","x",1] & ["r","x",[]] ["append","x",2]'),
    ("read-atomic", "fractured read", '["append","x",1] ["append","y",1] & ["r","x",[]] ["r","y",[1]]'),
    ("read-atomic", "internal contradiction", '["append","x",1] ["r","x",[]]'),
    ("causal", "causality violation", '["append","x",1] & ["r","x",[1]] ["append","y",2] & ["r","y",[2]] ["r","x",[]]'),
    ("snapshot-isolation", "read skew (G-single)", '["append","x",1] ["append","y",1] & ["r","x",[]] ["r","y",[1]]'),
    (
        "snapshot-isolation",
        "read skew (G-nonadjacent)",
        '["append","x",1] & ["append","y",2] & ["r","x",[1]] ["r","y",[]] & ["r","x",[]] ["r","y",[2]]',
    ),
    ("serializable", "write skew (G2-item)", '["r","x",[]] ["append","y",1] & ["r","y",[]] ["append","x",2]'),
    ("strong-session-snapshot-isolation", "read skew (G-single-process)", '0 ["append","x",1]; 0 ["r","x",[]]'),
    ("strong-session-serializable", "read skew (G-single-process)", '0 ["append","x",1]; 0 ["r","x",[]]'),
    ("strong-snapshot-isolation", "read skew (G-single-realtime)", '["append","x",1]; ["r","x",[]]'),
    ("strict-serializable", "read skew (G-single-realtime)", '["append","x",1]; ["r","x",[]]'),
    ("keyspace", "stale read", '@5 ["put","x",1]; @4 ["range","a","b",[]]'),
    ("keyspace", "revision went back", '@5 ["put","x",1]; @4 ["put","y",1]'),
    ("keyspace", "revision given twice", '@5 ["put","x",1] & @5 ["put","y",1]'),
    ("keyspace", "value never written", '@5 ["put","x",1]; @5 ["range","a","z",[["x",2,5]]]'),
    ("keyspace", "inconsistent snapshot", '@5 ["put","x",1]; @5 ["range","a","z",[]]'),
    ("keyspace", "broken comparison", '@5 ["put","x",1]; @6 ["if","x",0] ["put","x",2]'),
]
"""The model or isolation level, the anomaly, and the example."""


def parts(text: str) -> list[Any]:
    """Return the JSON values in a text."""
    found, decoder = [], json.JSONDecoder()
    while text := text.strip():
        value, end = decoder.raw_decode(text)
        found.append(value)
        text = text[end:]
    return found


def operation(text: str, process: int) -> tuple[Op, Op]:
    """Return both events of an operation, without their places."""
    match = OPERATION.fullmatch(text)
    assert match is not None
    asked: Any
    who, how, rest = int(match["process"] or process), match["type"] or "ok", match["rest"]
    if rest.startswith("["):
        f, asked = "txn", parts(rest)
        answer = asked if match["revision"] is None else {"revision": int(match["revision"]), "parts": asked}
        asked = [["r", part[1], None] if part[0] == "r" else part for part in asked]
    else:
        words, arrow, told = rest.partition(" → ")
        f, _, argument = words.partition(" ")
        asked = json.loads(argument) if argument else None
        answer = json.loads(told) if arrow else asked
    return Op(0, 0, who, "invoke", f, value=asked), Op(0, 0, who, how, f, value=answer)  # type: ignore[arg-type]


def history(example: str) -> History:
    """Return the history that an example describes."""
    events: list[Op] = []
    for step in example.split("; "):
        together = [operation(text, len(events) + at) for at, text in enumerate(step.split(" & "))]
        events += [invocation for invocation, _ in together] + [completion for _, completion in together]
    return History([Op(at, at, op.process, op.type, op.f, value=op.value) for at, op in enumerate(events)])


def checker_of(name: str) -> Checker:
    """Return the checker of a model or a level, as it checks a file."""
    if name in LEVELS:
        return checker_for("list-append", consistency=name)
    return checker_for(name, allow_negative_balances=False) if name == "bank" else checker_for(name)


@pytest.mark.parametrize(("name", "anomaly", "example"), EXAMPLES)
def test_each_example_shows_its_anomaly(name: str, anomaly: str, example: str) -> None:
    """The checker gives it the name that stands beside it."""
    assert anomaly in [found.kind for found in checker_of(name).check(history(example)).anomalies]
