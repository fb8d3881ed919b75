"""The offset of each node's clock over time, as planned and as measured."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import NEMESIS
from kingslayer.units import SECOND_NS

STEPS_MAX: Final = 500
"""This many steps of one fault are drawn at most. Of a longer one, every second or third step is drawn, and so on."""


@dataclass(frozen=True, slots=True)
class Offsets:
    """One clock: the corners of its planned line and its measured points, each as (time in ns, offset in ms)."""

    node: str
    planned: tuple[tuple[int, float], ...]
    measured: tuple[tuple[int, float], ...]


def offsets(history: History, nodes: Iterable[str], end_ns: int) -> tuple[Offsets, ...]:
    """Return the clocks of all nodes; empty if no fault changed a clock.

    Args:
        nodes: in the order of the result.
        end_ns: the end of the history.
    """
    faults = [fault for fault in history.faults if fault.has(Effect.SKEWS_CLOCKS)]
    all_nodes = list(nodes)
    if not faults:
        return ()

    planned: dict[str, list[tuple[int, float]]] = {node: [(0, 0.0)] for node in all_nodes}
    for fault in faults:
        stop_ns = fault.heal_ns if fault.heal_ns is not None else end_ns
        for node in fault.nodes_hit(all_nodes):
            planned[node] += [(fault.inject_ns, 0.0), *_line(fault, stop_ns), (stop_ns, 0.0)]

    measured: dict[str, list[tuple[int, float]]] = {node: [] for node in all_nodes}
    for time_ns, offsets_ms in _told(history, {fault.fault for fault in faults}):
        for node, offset_ms in offsets_ms.items():
            if node in measured and isinstance(offset_ms, int | float):
                measured[node].append((time_ns, float(offset_ms)))
    return tuple(Offsets(node, (*planned[node], (end_ns, 0.0)), tuple(measured[node])) for node in all_nodes)


def _line(fault: FaultWindow, stop_ns: int) -> list[tuple[int, float]]:
    """Return the corners of the offset that a fault plans for a clock."""
    params = fault.params
    start_ns = fault.inject_ns
    if params.get("shape") == "drift":
        return [(start_ns, 0.0), (stop_ns, _number(params, "rate") * (stop_ns - start_ns) / 1e6)]

    # The other shapes cycle through `offsets_ms`, and keep each offset for `step_ns`.
    offsets_ms = [_number(params, "offset_ms")]
    step_ns = max(1, stop_ns - start_ns)
    if params.get("shape") == "strobe":
        offsets_ms = [*offsets_ms, 0.0]
        step_ns = round(_number(params, "period_s") * SECOND_NS / 2)
    elif params.get("shape") == "walk" and isinstance(params.get("walk_ms"), list | tuple):
        offsets_ms = [float(step) for step in params["walk_ms"]]
        step_ns = round(_number(params, "period_s") * SECOND_NS)
    if not offsets_ms or step_ns <= 0:
        return []

    step_count = math.ceil((stop_ns - start_ns) / step_ns)
    stride = (1 + step_count // STEPS_MAX) | 1  # odd, so that both values of a strobe remain
    corners = []
    for step in range(0, step_count, stride):
        offset_ms = offsets_ms[step % len(offsets_ms)]
        corners += [(start_ns + step * step_ns, offset_ms)]
        corners += [(min(stop_ns, start_ns + (step + stride) * step_ns), offset_ms)]
    return corners


def _number(params: Mapping[str, Any], name: str) -> float:
    value = params.get(name, 0.0)
    return float(value) if isinstance(value, int | float) else 0.0


def _told(history: History, faults: Collection[int]) -> Iterable[tuple[int, Mapping[str, Any]]]:
    """Yield the measured offsets with their times: after each injection, and before and after each heal."""
    began_ns: dict[Any, int] = {}  # by fault, since several may be active
    for op in history.non_client_events:
        if op.process != NEMESIS or not isinstance(op.value, Mapping) or op.key not in faults:
            continue
        if op.type == "invoke":
            began_ns[op.key] = op.time
        evidence = op.value.get("evidence")
        if op.type == "ok" and isinstance(evidence, Mapping):
            for name, time_ns in (("last_ms", began_ns.get(op.key, 0)), ("offsets_ms", op.time)):
                if isinstance(evidence.get(name), Mapping):
                    yield time_ns, evidence[name]


def height(offset_ms: float, most_ms: float) -> float:
    """Return the height of an offset between -1 and 1, on a logarithmic scale that begins at 0.1 ms."""
    return math.copysign(math.log10(1 + 10 * abs(offset_ms)) / math.log10(1 + 10 * max(most_ms, 1.0)), offset_ms)
