"""The table [walk] of a scenario: the work passes from one bare majority to the next. Pure functions.

A spare replica hides most broken promises. In a walk there is none: each majority shares as few nodes as possible with
the one before, so everything that was committed must pass through those nodes, the *pivot*. They may crash at the
switch, while slow links and disks keep messages and flushes under way. Nothing here depends on who leads.

A step of a walk is the time of one majority, and a *switch* is the change to the next. An episode has several steps.
All times are in failovers.

The next partition is in place before the last one is healed, so nodes never get a healthy moment in which to catch up.
The nodes outside are sometimes paused. Three of four steps end soon after an acknowledged write, and the switch then
waits for up to two seconds until a script has a fresh, long hold. Between two episodes, the whole cluster serves, and
the scripts test their holds. If no change of leader can be seen, a run without a time limit ends after three episodes.
With the workload `membership`, clients also add and remove members during the walk.

The servers take frequent snapshots during a walk, because that finds more of the deliberate bugs.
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
PAUSE_EXTRA: Final = 0.3
"""How long paused nodes sleep on after the majority's write."""
RATES: Final = (0.15, 0.4, 0.8)
"""How often a kind of fault occurs. It is drawn for each episode, because one kind of trouble can mask another."""


class Walk(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The table `[walk]` replaces all faults by [a quorum walk](#the-quorum-walk)."""

    steps: Annotated[tuple[Annotated[int, msgspec.Meta(ge=4, le=100)], ...], msgspec.Meta(min_length=1)]
    """The number of majorities in each episode. The last number repeats."""
    faults: tuple[Kind, ...] = ()
    """Which of `packets`, `disk`, `power`, `kill` and `pause` accompany the partitions."""
    enough_leaders: Annotated[int, msgspec.Meta(ge=0)] = 0
    """After this many changes of leader, a run without a time limit ends before the scenario's `episodes` are over."""


def walk_episodes(walk: Walk, nodes: Sequence[str], random: Random) -> Iterator[list[Table]]:
    """Yield the [[fault]] tables of each episode.

    In each episode, at least half of the steps wait for a write. The first episode has every family of the walk.

    An episode is drawn again until it meets both conditions. `walk.steps` has the episodes' lengths; the last repeats.
    """
    required_kinds = {*walk.faults}
    for steps in chain(walk.steps, repeat(walk.steps[-1])):
        while True:
            tables = [*_Episode(walk, nodes, random).tables(steps)]
            write_waits = sum("write_within" in table for table in tables)
            if required_kinds <= {table["kind"] for table in tables} and 2 * write_waits >= steps:
                break
        required_kinds.clear()
        yield tables


class _Episode:
    """Draws the faults of one episode, as the [[fault]] tables of a scenario."""

    def __init__(self, walk: Walk, nodes: Sequence[str], random: Random) -> None:
        self._walk = walk
        self._nodes = nodes
        self._random = random
        # A power cut is twice as likely as a kill, because it also loses what was not flushed.
        self._crashes = [kind for kind in ("power", "power", "kill") if kind in walk.faults]
        self._rates = {kind: random.choice(RATES) for kind in ("packets", "disk", "crash", "pause")}

    def tables(self, steps: int) -> Iterator[Table]:
        """Yield the faults. Each partition is healed only when the next one is in place."""
        random = self._random
        minority_size = (len(self._nodes) - 1) // 2
        order = random.sample(self._nodes, len(self._nodes))
        start = 0.0
        partitions: list[Table] = []
        slowdowns: list[Table] = []
        for number in range(steps):
            order = self._next_order(order, minority_size)
            cut_off = order[:minority_size]
            pivot = order[minority_size:-minority_size]

            # During the gap, the old and the new partition are both in place, so no majority is connected.
            gap = self._duration(0.1, 1.5) if number and random.random() < NOBODY_SHARE else TICK
            waits_for_write = random.random() < WAITING_SHARE
            yield from _ended(partitions, start + gap)
            partitions = [{"kind": "partition", "at": start, "params": self._shape(order, minority_size)}]

            # A crash hits the pivot in half of the cases, and otherwise also the cut-off nodes, or all nodes.
            crashed = random.choice((pivot, pivot, pivot + cut_off, order)) if self._happens("crash") else []
            if crashed:
                yield {
                    "kind": random.choice(self._crashes),
                    "at": start,
                    "lasts": gap,
                    "params": target_params(crashed, self._nodes),
                }
            if number % 2 == 0:  # slowness lasts across the next two switches
                yield from _ended(slowdowns, start + gap + TICK)
                slowdowns = [*self._slowness(start + gap + 2 * TICK)]

            lasts = gap + 3 * TICK
            if waits_for_write:
                lasts += USUAL_WRITE
                # The schedule stops until a client's write succeeds, and then goes on from the time `write_after`.
                partitions[0] |= {"write_after": lasts, "write_within": PATIENCE}
                if cut_off[0] not in crashed and self._happens("pause"):  # they wake while they are still cut off
                    lasts += PAUSE_EXTRA
                    yield {"kind": "pause", "at": start, "lasts": lasts, "params": target_params(cut_off, self._nodes)}

            until_switch = self._duration(0.03, 0.8) if waits_for_write else self._duration(0.1, 1.5)
            start = round(start + lasts + until_switch, 3)
        yield from _ended(slowdowns + partitions, start)

    def _next_order(self, order: list[str], minority_size: int) -> list[str]:
        """Return the nodes of the next step: the minority that is cut off, the pivot, and the one that returns."""
        majority = order[minority_size:]  # it begins with the old pivot, which is cut off next unless it is shuffled
        if self._random.random() >= LEAVING_SHARE:
            self._random.shuffle(majority)
        return majority + order[:minority_size]

    def _shape(self, order: list[str], minority_size: int) -> Table:
        """Return a partition in which the first `minority_size` nodes cannot work with the others."""
        outside = order[:minority_size]
        pivot = order[minority_size:-minority_size]
        returning = order[-minority_size:]
        # Repeats are weights. The further shapes leave a bare majority only in a cluster of odd size.
        shapes = [("majority", pivot + returning + outside)] * 2
        is_odd_cluster = len(pivot) == 1
        if is_odd_cluster:
            shapes += [("halves", order)] * 4 + [("one-way", order), ("bridge", pivot + outside + returning)]
        shape, ordered = self._random.choice(shapes)
        # `shares` lets this partition overlap with the one before and the one after it.
        return {"shape": shape, "order": ordered, "shares": ["links"]}

    def _slowness(self, start: float) -> Iterator[Table]:
        """Yield slow links, slow disks, both or neither. The caller decides when they end.

        `delay` and `hold` are the delays of a packet and of a flush. They are small fractions of a failover, so the
        cluster keeps working.
        """
        random = self._random
        nodes = self._nodes
        if self._happens("packets"):
            links = {
                "shape": random.choice(("all", "all", "one", "one-way")),
                "order": random.sample(nodes, len(nodes)),
            }
            yield {"kind": "packets", "at": start, "params": links | {"delay": self._duration(0.01, 0.1)}}

        if self._happens("disk"):
            targets = target_params(random.sample(nodes, random.randint(1, len(nodes))), nodes)
            yield {
                "kind": "disk",
                "at": start,
                "params": targets | {"trouble": "slow", "hold": self._duration(0.02, 0.15)},
            }

    def _happens(self, kind: str) -> bool:
        """Draw whether a kind of fault occurs now, at this episode's rate. It never does if the walk lacks it."""
        is_allowed = bool(self._crashes) if kind == "crash" else kind in self._walk.faults
        return self._random.random() < self._rates[kind] and is_allowed

    def _duration(self, low: float, high: float) -> float:
        """Draw a duration on a logarithmic scale, so that short and long ones are both common."""
        return log_uniform(self._random, low, high, digits=2)


def _ended(tables: Sequence[Table], end: float) -> list[Table]:
    """Return these faults with the durations that make them all end at the time `end`."""
    return [table | {"lasts": end - table["at"]} for table in tables]


def target_params(targets: Sequence[str], nodes: Sequence[str]) -> Table:
    """Return the parameters `target` and `nodes` of a fault on some of the nodes."""
    if len(targets) == 1:
        target = "one"
    elif len(targets) == len(nodes):
        target = "all"
    elif 2 * len(targets) > len(nodes):
        target = "majority"
    else:
        target = "minority"
    return {"target": target, "nodes": sorted(targets, key=nodes.index)}
