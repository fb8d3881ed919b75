"""The table [walk] of a scenario: the work passes from one bare majority to the next. Pure functions.

A spare replica hides most broken promises. In a walk there is none: each majority shares as few nodes as possible with
the one before, so everything that was committed must pass through those nodes, the *pivot*. They may crash at the
switch, while slow links and disks keep messages and flushes under way. Nothing here depends on who leads.

All times are in failovers.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, repeat
from random import Random
from typing import Annotated, Any, Final, Literal

import msgspec

from kingslayer.nemesis.family import log_uniform

Kind = Literal["packets", "disk", "power", "kill", "pause"]
Table = dict[str, Any]

TICK: Final = 0.02
"""The gap that orders two events of a switch."""
USUAL_WRITE: Final = 1.0
PATIENCE: Final = 4.0
"""How long a step usually waits for a write, and how long at most."""
WAITING_SHARE: Final = 0.75
"""The share of the steps that wait for a write. The others may interrupt an election or a catch-up."""
NOBODY_SHARE: Final = 0.15
"""The share of the switches at which no majority is connected for a while."""
LEAVING_SHARE: Final = 0.6
"""How often the pivot is cut off next for certain. It has the newest log, so it has probably become the leader."""
RATES: Final = (0.15, 0.4, 0.8)
"""How often a kind of fault occurs. It is drawn for each episode, because one kind of trouble can mask another."""


class Walk(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The [walk] table of a scenario file. See docs/scenarios.md."""

    steps: Annotated[tuple[Annotated[int, msgspec.Meta(ge=4, le=100)], ...], msgspec.Meta(min_length=1)]
    faults: tuple[Kind, ...] = ()
    enough_leaders: Annotated[int, msgspec.Meta(ge=0)] = 0


def walk_episodes(walk: Walk, nodes: Sequence[str], random: Random) -> Iterator[list[Table]]:
    """Yield the [[fault]] tables of each episode.

    In each episode, at least half of the steps wait for a write. The first episode has every family of the walk.
    """
    missing = {*walk.faults}
    for steps in chain(walk.steps, repeat(walk.steps[-1])):
        while True:
            tables = [*_Episode(walk, nodes, random).tables(steps)]
            waits = sum("write_within" in table for table in tables)
            if missing <= {table["kind"] for table in tables} and 2 * waits >= steps:
                break
        missing.clear()
        yield tables


class _Episode:
    def __init__(self, walk: Walk, nodes: Sequence[str], random: Random) -> None:
        self._walk = walk
        self._nodes = nodes
        self._random = random
        self._crashes = [kind for kind in ("power", "power", "kill") if kind in walk.faults]
        self._rates = {kind: random.choice(RATES) for kind in ("packets", "disk", "crash", "pause")}

    def tables(self, steps: int) -> Iterator[Table]:
        """Yield the faults. Each partition is healed only when the next one is in place."""
        random = self._random
        side = (len(self._nodes) - 1) // 2
        order = random.sample(self._nodes, len(self._nodes))
        at = 0.0
        partitions: list[Table] = []
        slow: list[Table] = []
        for number in range(steps):
            majority = order[side:]
            if random.random() >= LEAVING_SHARE:
                random.shuffle(majority)
            order = majority + order[:side]
            outside = order[:side]
            pivot = order[side:-side]
            gap = self._span(0.1, 1.5) if number and random.random() < NOBODY_SHARE else TICK
            waits = random.random() < WAITING_SHARE
            yield from _ended(partitions, at + gap)
            partitions = [{"kind": "partition", "at": at, "params": self._shape(order, side)}]
            crashed = random.choice((pivot, pivot, pivot + outside, order)) if self._happens("crash") else []
            if crashed:
                yield {"kind": random.choice(self._crashes), "at": at, "lasts": gap, "params": self._hit(crashed)}
            if number % 2 == 0:  # slowness lasts across the next two switches
                yield from _ended(slow, at + gap + TICK)
                slow = [*self._slowness(at + gap + 2 * TICK)]
            lasts = gap + 3 * TICK + USUAL_WRITE * waits
            if waits:
                partitions[0] |= {"write_after": lasts, "write_within": PATIENCE}
                if outside[0] not in crashed and self._happens("pause"):  # they wake while they are still cut off
                    lasts += 0.3
                    yield {"kind": "pause", "at": at, "lasts": lasts, "params": self._hit(outside)}
            at = round(at + lasts + (self._span(0.03, 0.8) if waits else self._span(0.1, 1.5)), 3)
        yield from _ended(slow + partitions, at)

    def _shape(self, order: list[str], side: int) -> Table:
        """Return a partition in which the first `side` nodes cannot work with the others."""
        outside = order[:side]
        pivot = order[side:-side]
        returning = order[-side:]
        shapes = [("majority", pivot + returning + outside)] * 2
        if len(pivot) == 1:
            shapes += [("halves", order)] * 4 + [("one-way", order), ("bridge", pivot + outside + returning)]
        shape, ordered = self._random.choice(shapes)
        return {"shape": shape, "order": ordered, "shares": ["links"]}

    def _slowness(self, at: float) -> Iterator[Table]:
        random = self._random
        nodes = self._nodes
        if self._happens("packets"):
            links = {
                "shape": random.choice(("all", "all", "one", "one-way")),
                "order": random.sample(nodes, len(nodes)),
            }
            yield {"kind": "packets", "at": at, "params": links | {"delay": self._span(0.01, 0.1)}}
        if self._happens("disk"):
            hit = self._hit(random.sample(nodes, random.randint(1, len(nodes))))
            yield {"kind": "disk", "at": at, "params": hit | {"trouble": "slow", "hold": self._span(0.02, 0.15)}}

    def _hit(self, nodes: Sequence[str]) -> Table:
        count = len(self._nodes)
        targets = {count: "all", 1: "one"}.get(len(nodes), "majority" if 2 * len(nodes) > count else "minority")
        return {"target": targets, "nodes": sorted(nodes, key=self._nodes.index)}

    def _happens(self, kind: str) -> bool:
        is_allowed = bool(self._crashes) if kind == "crash" else kind in self._walk.faults
        return self._random.random() < self._rates[kind] and is_allowed

    def _span(self, low: float, high: float) -> float:
        return log_uniform(self._random, low, high, 2)


def _ended(tables: Sequence[Table], at: float) -> list[Table]:
    return [table | {"lasts": at - table["at"]} for table in tables]
