"""Measure how long it takes to check the isolation of transactions: python -m benchmarks.transactions [TRANSACTIONS].

For `list-append` and `rw-register`, each transaction has 1 to 4 reads and writes. A key is written at most 256 times.
20 processes take turns, and the transactions are strictly serializable. For `keyspace`, there are ten times as many
transactions, each of which puts or reads one of 1,000 keys.
"""

from __future__ import annotations

import sys
import time
from collections import defaultdict
from random import Random
from typing import Any

from benchmarks.run import show
from kingslayer.checkers.transactions.checker import ListAppend, RwRegister
from kingslayer.checkers.transactions.keyspace import KeyspaceChecker
from kingslayer.history.history import History
from kingslayer.history.op import Op

TINY = {"count": 200}
TRANSACTIONS = 100_000
PROCESSES = 20
KEYS = 1000
WRITES_MAX = 256
ROUNDS = 3


def history(count: int, write: str) -> History:
    """Return a history of transactions that take effect when they return."""
    random = Random(1)  # noqa: S311 (a history to repeat, not a secret)
    keys = list(range(10))
    events = []
    versions: dict[int, list[int]] = defaultdict(list)
    open_since: list[Any] = [None] * PROCESSES
    for number in range(count + PROCESSES):
        process = number % PROCESSES
        if open_since[process] is not None:
            parts = []
            for f, key, value in open_since[process]:
                if f == write:
                    versions[key].append(value)
                    parts.append([f, key, value])
                else:
                    parts.append([f, key, list(versions[key]) if write == "append" else (versions[key] or [None])[-1]])
            events.append(Op(len(events), len(events), process, "ok", "txn", value=parts))
        if number < count:
            asked = []
            for part in range(random.randint(1, 4)):
                place = random.randrange(len(keys))
                if random.random() < 0.5:
                    asked.append([write, keys[place], 4 * number + part])
                    if len(versions[keys[place]]) > WRITES_MAX - 4 * PROCESSES:
                        keys[place] = max(keys) + 1
                else:
                    asked.append(["r", keys[place], None])
            open_since[process] = asked
            events.append(Op(len(events), len(events), process, "invoke", "txn", value=asked))
    return History(events)


def keyspace_history(count: int) -> History:
    """Return transactions on ordered keys, one after the other."""
    random = Random(1)  # noqa: S311
    revision = 1
    entries = dict[str, list[Any]]()
    events = []
    for number in range(count):
        key = f"k{random.randrange(KEYS)}"
        if random.random() < 0.5:
            revision += 1
            entries[key] = [key, number, revision]
            asked = ["put", key, number]
            answer = asked
        else:
            asked = ["range", key, f"{key}!"]
            answer = [*asked, [entries[key]] if key in entries else []]
        told = {"revision": revision, "parts": [answer]}
        events.append(Op(2 * number, 2 * number, 0, "invoke", "txn", value=[asked]))
        events.append(Op(2 * number + 1, 2 * number + 1, 0, "ok", "txn", value=told))
    return History(events)


def main(count: int = TRANSACTIONS) -> None:
    """Check one history of each model."""
    for checker, make in (
        (ListAppend(), lambda: history(count, "append")),
        (RwRegister(), lambda: history(count, "w")),
        (KeyspaceChecker(), lambda: keyspace_history(10 * count)),
    ):
        given = make()
        given.columns  # noqa: B018 # reading the file would have made them
        times = []
        for _ in range(ROUNDS):
            begin = time.perf_counter()
            verdict = checker.check(given)
            times.append(time.perf_counter() - begin)
            assert verdict.status == "valid", verdict
        show(f"{checker.name}, {len(given) // 2:,} transactions", times, "s")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
