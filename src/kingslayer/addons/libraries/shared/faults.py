"""The faults of a run with workers: which families it can have, and how its plan differs from that of a cluster."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

from msgspec.structs import replace

from kingslayer.addons.libraries.shared.cluster_faults import FIRST_TARGETS, aimed_at_cluster
from kingslayer.addons.libraries.shared.server import Server
from kingslayer.addons.libraries.shared.traffic import WorkerTraffic
from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Role
from kingslayer.clusters.relay.links import RelayLink
from kingslayer.nemesis import FAMILIES, family
from kingslayer.nemesis.roles import CANCEL, KILL_SERVER, PARTITION_SERVER, STOP_WORKER
from kingslayer.nemesis.schedule import run_plan
from kingslayer.nemesis.schedule.language import ALL
from kingslayer.nemesis.schedule.run_plan import CONNECTIONS, Aim, Style, plan_run
from kingslayer.nemesis.targets import LEADER
from kingslayer.nemesis.workers import RAREST
from kingslayer.options.config import RunConfig, Schedule, Step

_OF_WORKERS: Final = ("pause-worker", "kill-worker", CANCEL)
_OF_SERVER: Final = ("pause-server", KILL_SERVER, PARTITION_SERVER)

FIRST_POINTS: Final = (("take", 2), ("take", 3), ("give", 2))
"""Where the first faults of a family hit a worker, since a run has few faults. Pauses take them in a random order."""

RESTART_S: Final = 0.01
"""Two of three kills of the server last only this long. What a server forgets shows only until it would expire."""

OF_MESSAGES: Final = ("lose-request", "lose-answer", "cut")
"""These hit the holder or all workers. Few messages matter, and each connection is another chance to hit one."""


def on(role: Role) -> list[str]:
    """Return the families that can hit any kind of node, named for one role, such as "kill-worker"."""
    return [
        f"{name}-{role}" for name, fault_family in reversed(FAMILIES.built_in.items()) if fault_family.fits_any_node
    ]


def groups() -> dict[str, Sequence[str]]:
    """Return the names in `faults` that stand for several families. A family without a role stands for both roles.

    Do not add a family to a group if it is possible in stored runs: their seeds would then plan other faults.
    """
    return {
        ALL: (*_OF_WORKERS, *run_plan.GROUPS[CONNECTIONS], *_OF_SERVER),
        # For example, "kill": ("kill-worker", "kill-server").
        **{pair[0].rpartition("-")[0]: pair for pair in zip(on(Role.WORKER), on(Role.SERVER), strict=True)},
        "partition": (PARTITION_SERVER,),
        "workers": _OF_WORKERS,
        "server": _OF_SERVER,
        CONNECTIONS: tuple(run_plan.GROUPS[CONNECTIONS]),
    }


def worker_faults(in_processes: bool, is_async: bool) -> dict[str, str]:
    """Return the families that hit workers, each with the reason why a run cannot have it, or with ""."""
    return {
        **dict.fromkeys(on(Role.WORKER), "" if in_processes else "it needs processes=True"),
        STOP_WORKER: "it is for the workers of a JobQueue",
        CANCEL: "" if is_async else "it needs async methods that acquire and release something, such as a lock",
    }


def chosen(names: Sequence[str], known: Mapping[str, str]) -> list[str]:
    """Return the families that the names in `faults` stand for.

    Args:
        names: names of families and groups.
        known: all families, each with the reason why this run cannot have it, or with "".

    Raises:
        UsageError: a name is unknown, or the run can have none of its families.
    """
    families: list[str] = []
    for name in names:
        if name not in (choices := {**groups(), **known}):
            raise UsageError(f"there is no fault {name!r}: choose from {', '.join(choices)}")
        members = [member for member in groups().get(name, [name]) if member in known]
        is_impossible = all(known[member] for member in members)
        if is_impossible:
            # Give each reason once, with the first family that has it.
            first_by_reason = {known[member]: member for member in reversed(members)}
            why = "; ".join(
                f"{member}: {reason}" if member != name else reason
                for reason, member in reversed(first_by_reason.items())
            )
            raise UsageError(f"faults={name!r} cannot be used in this test: {why}")
        families += (member for member in members if not known[member])
    return [*dict.fromkeys(families)]


def planned(
    config: RunConfig,
    nodes: Sequence[str],
    lasts_s: float,
    *,
    may_go_on: bool = False,
    has_points: bool = True,
    has_sites: bool = False,
    server: Server | None = None,
) -> tuple[RunConfig, Schedule]:
    """Return the configuration of a run with its final time limit, and its faults.

    Args:
        config: its `nemesis` is what `chosen` returned.
        nodes: the names of the workers.
        lasts_s: each fault lasts at least this long if there is room, so that what its worker has can expire.
        may_go_on: whether the time limit grows until each family has come.
        has_points: whether a family of workers must then come once for each of FIRST_POINTS.
        has_sites: whether such faults choose a place in the library's code first.
        server: if it is a cluster, a pause and a kill must come once for each of FIRST_TARGETS.

    Raises:
        UsageError: the time limit or the interval is too short, or the file of the schedule is wrong.
    """
    breakpoint_families = {name for name in config.nemesis if has_points and family(name).role is Role.WORKER}
    turns = {name: len(FIRST_POINTS) if name in breakpoint_families else 1 for name in config.nemesis if may_go_on}
    servers = server.node_names if server else []
    turns |= {name: len(FIRST_TARGETS) for name in on(Role.SERVER) if servers and name in turns}

    style = Style(nodes, config.nemesis, lasts_s=lasts_s, turns=turns, aim=partial(_aim, nodes, servers, has_sites))
    schedule = plan_run(config, style=style)
    late_ends_s = [math.ceil(step.stop_s) for step in schedule.steps if step.start_s >= config.time_limit_s]
    must_extend = late_ends_s and not config.schedule
    return (replace(config, time_limit_s=float(max(late_ends_s))) if must_extend else config), schedule


def traffic_of(schedule: Schedule, relays: Mapping[str, RelayLink]) -> WorkerTraffic:
    """Return a WorkerTraffic, which watches the relays only if a fault of the run needs them."""
    return WorkerTraffic(relays if any(family(step.kind).needs_relays for step in schedule.steps) else {})


def _aim(nodes: Sequence[str], servers: Sequence[str], has_sites: bool, random: Random) -> Aim:
    """Return a function that aims each fault. The first of a family, and half of the others, hit the holder."""
    points_by_family = {"pause-worker": random.sample(FIRST_POINTS, len(FIRST_POINTS))}

    def aim(step: Step, earlier_count: int) -> Step:
        params = step.params
        points = points_by_family.get(step.kind, FIRST_POINTS)
        if servers and family(step.kind).role is Role.SERVER:
            return aimed_at_cluster(step, earlier_count, servers, random)
        if step.kind == KILL_SERVER and earlier_count % 3 < 2:
            # Two of three kills restart the server at once.
            return replace(step, stop_s=round(step.start_s + RESTART_S, 3))

        if "call" in params and earlier_count < len(points):
            # Each of the first faults takes one of FIRST_POINTS: the kind of call, and the number of its request.
            params = params | {"call": points[earlier_count][0], "request": points[earlier_count][1]}
        elif "target" in params and (not earlier_count or random.random() < 0.5):
            # Among workers, LEADER stands for the current holder.
            params = params | {"target": LEADER, "nodes": [LEADER], "otherwise": random.choice(nodes)}
        elif step.kind in OF_MESSAGES:
            params = params | {"target": "all", "nodes": [*nodes], "otherwise": ""}
        site_params = {"site": RAREST} if has_sites and params.get("request") else {}
        return replace(step, params=params | site_params)

    return aim
