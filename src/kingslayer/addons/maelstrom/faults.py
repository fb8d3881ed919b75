"""The faults of Maelstrom's tests: which families they can have, and how their plan differs from that of a cluster."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.grudge import possible_shapes
from kingslayer.nemesis.schedule.run_plan import Aim, Style, plan_run
from kingslayer.nemesis.targets import pick_nodes, sizes
from kingslayer.options.config import RunConfig, Schedule, Step

PARTITION: Final = "partition"
SHAPES: Final = ("one", "halves", "majorities-ring")
"""The shapes that Maelstrom has, too."""
OVERHANG_S: Final = 0.2
"""The last fault ends this long after the time limit, so that it also hits what the last operations send.

A node that only passes news on when a client asks it to is found in no other way.
"""


def possible() -> list[str]:
    """Return the families that Maelstrom's programs can have."""
    return [PARTITION, *(name for name, fault_family in FAMILIES.items() if fault_family.fits_any_node)]


def plan_faults(config: RunConfig, nodes: Sequence[str]) -> Schedule:
    """Return the faults of a run. A single node has no partitions.

    Raises:
        UsageError: a family is not possible, or the file of the schedule is wrong.
    """
    if unsupported := [name for name in config.nemesis if name not in possible()]:
        raise UsageError(f"--nemesis {unsupported[0]} is not valid", f"choose among {', '.join(possible())}, or none")
    families = tuple(name for name in config.nemesis if len(nodes) > 1 or name != PARTITION)
    style = Style(nodes, possible(), "partitions {}", overhang_s=OVERHANG_S, aim=partial(_aim, nodes))
    return plan_run(replace(config, nemesis=families), style=style)


def _aim(nodes: Sequence[str], random: Random) -> Aim:
    """Return a function that draws the targets of a fault. It never aims at the leader, which is unknown."""

    def aim(step: Step, earlier: int) -> Step:
        if step.kind == PARTITION:
            shape = random.choice([shape for shape in possible_shapes(len(nodes)) if shape in SHAPES])
            order = step.params.get("order") or random.sample(nodes, len(nodes))
            return replace(step, params={"shape": shape, "order": order})
        target = random.choice([name for name in sizes(len(nodes)) if "leader" not in name])
        target_nodes = pick_nodes(random, nodes, target)[1]
        target_params = {"target": target, "nodes": [*target_nodes]}
        return replace(step, params=target_params | FAMILIES[step.kind].plan_untargeted(random, nodes))

    return aim
