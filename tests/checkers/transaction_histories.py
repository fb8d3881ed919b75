"""Histories of a simulated database, at any size, and with the freedom that a level leaves it."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from random import Random
from typing import Any

from tests.checkers.transaction_oracle import TRIED, Tried, agree, misread, small_history

SEARCHED = [level for level in TRIED if "snapshot" in level or "serializable" in level]
"""The levels that need a search."""


def try_one(write: str, random: Random) -> str:
    """Compare the checker with the oracle on a random history at a random level, and return the verdict."""
    if random.random() < 0.7:
        return agree(write, random.choice(TRIED), small_history(random, write))
    made = random.choice(SEARCHED)
    tried = simulated(random, write, made, random.randint(5, 8), clients=4, keys=3, parts=3)
    if random.random() < 0.7:
        misread(random, write, tried)
    return agree(write, random.choice([made, *SEARCHED]), tried)


def committed(random: Random, write: str) -> list[Tried]:
    """Return transactions that mostly read a key before they write it. Each read sees any committed version."""
    count = random.randint(3, 5)
    versions: dict[str, list[int]] = defaultdict(list)
    tried = []
    for number in range(count):
        parts: list[list[Any]] = []
        for key in random.sample("xyz", random.randint(1, 3)):
            kind = random.choice(("r", "w", "w", "rw", "rw", "rw", "rrw") if number < count - 1 else ("r", "r", "rw"))
            for f in kind:
                seen = versions[key][: max(0, len(versions[key]) - random.choice((0, 0, 0, 0, 1, 2)))]
                value = seen if write == "append" else seen[-1] if seen else None
                parts.append(["r", key, value] if f == "r" else [write, key, number + 1])
            versions[key] += [number + 1] * ("w" in kind)
        tried.append(parts)
    random.shuffle(tried)
    return [Tried(parts, at, count + at, "ok", at) for at, parts in enumerate(tried)]


def simulated(
    random: Random, write: str, level: str, count: int, clients: int = 20, keys: int = 10, parts: int = 4
) -> list[Tried]:
    """Return transactions that keep a level of snapshots or of serializability, and seldom a stronger one.

    Each client does one transaction after the other. They take effect at random moments: between the call and the
    answer if the level asks for that, and otherwise also several transactions earlier or later.
    """
    in_real_time = level in ("strict-serializable", "strong-snapshot-isolation")
    free, done = [0.0] * clients, [float("-inf")] * clients
    plans = []
    for number in range(count):
        client = min(range(clients), key=free.__getitem__)
        begin, end = free[client], free[client] + random.expovariate(1)
        slack = 0 if in_real_time else 3
        low = max(begin - slack, done[client]) if "session" in level else begin - slack
        start, commit = sorted(random.uniform(low, end + slack) for _ in range(2))
        start = start if "snapshot" in level else (commit := random.choice((start, commit)))
        free[client], done[client] = end + 1e-6, commit
        plans.append((commit, start, begin, end, client, number))
    places = {time: place for place, time in enumerate(sorted((t, p[5]) for p in plans for t in p[2:4]))}
    times: dict[int, list[float]] = defaultdict(list)
    versions: dict[int, list[int]] = defaultdict(list)
    tried = []
    for commit, start, begin, end, client, number in sorted(plans):
        own: dict[int, list[int]] = defaultdict(list)
        steps: list[list[Any]] = []
        for part in range(random.randint(1, parts)):
            key = random.randrange(keys) + number // 1000 * keys
            if random.random() < 0.5:
                own[key].append(parts * number + part + 1)
                steps.append([write, key, own[key][-1]])
            else:
                seen = versions[key][: bisect_left(times[key], start)] + own.get(key, [])
                steps.append(["r", key, seen if write == "append" else seen[-1] if seen else None])
        has_failed = any(times[key] and times[key][-1] >= start for key in own)
        for key, values in () if has_failed else own.items():
            versions[key] += values
            times[key] += [commit] * len(values)
        tried.append(Tried(steps, places[begin, number], places[end, number], "fail" if has_failed else "ok", client))
    return sorted(tried, key=lambda each: each.begin)
