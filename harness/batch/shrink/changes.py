"""Mutations of a case, which make the anomaly more frequent or the case smaller. Pure functions.

A changed case may be impossible, such as one with two kills of all nodes at a time. The search leaves those out.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.harness.batch.hunt.swarm import swarm
from kingslayer.harness.batch.shrink.cases import FAULTS_FEW, REST_S, Case, at, length_s
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.nemesis.grudge import possible_shapes
from kingslayer.nemesis.targets import LEADER
from kingslayer.options.config import CLUSTER, RunConfig, Step
from kingslayer.reports.words import amount

QUIET_S: Final = 3.0
"""The fault-free time that a shortened run keeps before, between and after its faults."""
SECONDS_MIN: Final = 2.0
RATE_MAX: Final = 1000.0
"""The limit for operations per second. More would overload a small machine."""
OP_TIMEOUT_S_MIN: Final = 0.3


class Change(NamedTuple):
    """A smaller case, with a label for the change, such as "with 1 node"."""

    words: str
    case: Case


def stronger(case: Case) -> Iterator[Case]:
    """Yield variants of a case that may reproduce the anomaly more often, the most promising first."""
    config = case.config
    if case.rest_s is not None:
        yield from (*on_all(case), longer(case), on_leader(case))
        yield from (_stretched(case, 0.5), Case.repeating(config, case.steps, REST_S / 2))
        if len(case.steps) > 1:
            for step in case.steps[:FAULTS_FEW]:
                yield _swapped(case, step, _lasting(step, 2 * length_s(step)))
        for step in case.steps[1:FAULTS_FEW]:
            yield _swapped(case, step, at(step, step.start_s / 2, step.stop_s - step.start_s / 2))
            yield _swapped(case, step, at(step, step.start_s + 0.5, step.stop_s + 0.5))
    if config.subject == CLUSTER:
        if 0 < 3 * config.rate <= RATE_MAX:
            yield case.changed(rate=3 * config.rate)
        if case.steps and config.op_timeout_s > OP_TIMEOUT_S_MIN:  # clients that give up early reach the next leader
            yield case.changed(op_timeout_s=max(OP_TIMEOUT_S_MIN, round(config.op_timeout_s / 4, 1)))
    if case.rest_s is not None:
        for step in (step for step in case.steps[:FAULTS_FEW] if "hold_ms" in step.params):
            yield _swapped(case, step, replace(step, params=step.params | {"hold_ms": 4 * step.params["hold_ms"]}))
        yield Case.repeating(config, case.steps, 2.5 * case.rest_s)


def on_all(case: Case) -> Iterator[Case]:
    """Yield a variant in which the last fault with a `target` hits all nodes.

    Yield nothing if there is no such fault.
    """
    for step in [step for step in case.steps if "target" in step.params and case.config.nodes > 1][-1:]:
        own = {name: value for name, value in step.params.items() if name != "otherwise"}
        yield _swapped(case, step, replace(step, params=own | {"target": "all", "nodes": _names(case.config)}))


def on_leader(case: Case) -> Case:
    """Return the case with all faults aimed at the leader, or at the worker that holds the lock or task."""
    kind = kind_of(case.config)
    first = _names(case.config)[0]

    def aimed(step: Step) -> Step:
        if "order" in step.params and step.kind == "partition":
            return replace(step, params=step.params | {"shape": "one", "order": _names(case.config)})
        if step.when or step.params.get("target") in (None, LEADER):
            return step
        own = {name: value for name, value in step.params.items() if name != "otherwise"}
        whom = {"target": LEADER, "nodes": [LEADER], "otherwise": first} if kind.has_workers else {}
        return replace(step, params=own | (whom or {"target": "one", "nodes": [first]}))

    return case.having(map(aimed, case.steps)) if kind.has_leader and case.config.nodes > 1 else case


def longer(case: Case) -> Case:
    """Return a copy whose faults last longer, so that they are more likely to outlast a server's timeouts."""
    return _stretched(case, 1.6)


def _stretched(case: Case, factor: float) -> Case:
    def stretched(step: Step) -> Step:
        start_s, stop_s = (round(factor * time_s, 1) for time_s in (step.start_s, step.stop_s))
        when = step.when and replace(step.when, lasts_s=round(factor * step.when.lasts_s, 2))
        return replace(at(step, start_s, max(stop_s, start_s + 0.01)), when=when)

    return case.having(map(stretched, case.steps))


def _lasting(step: Step, seconds: float) -> Step:
    when = step.when and replace(step.when, lasts_s=seconds)
    return replace(at(step, step.start_s, step.stop_s + seconds - length_s(step)), when=when)


def _swapped(case: Case, old: Step, new: Step) -> Case:
    return case.having(new if step is old else step for step in case.steps)


def _names(config: RunConfig) -> list[str]:
    return kind_of(config).node_names(config)


def smaller(case: Case) -> Iterator[Change]:
    """Yield simplified variants of a test case, such as with fewer faults or nodes, in the order to try them."""
    if case.steps and not case.is_repeated:  # this makes the later runs cheaper
        yield from _fewer_seconds(case)
    yield from fewer_faults(case)
    yield from _fewer_statements(case)
    if kind_of(case.config).has_workers:
        yield from fewer_workers(case)
    else:
        yield from (*fewer_nodes(case), *_fewer_clients(case))
    if not case.steps:
        yield from _fewer_seconds(case)
    if case.config.subject == CLUSTER:
        yield from _fewer_settings(case)


def fewer_faults(case: Case) -> Iterator[Change]:
    """Yield the case without each half of the faults, then without each quarter, and so on down to single ones.

    This is delta debugging (Zeller and Hildebrandt, 2002), in the form that tries only complements.
    """
    size = len(case.steps)
    while size:
        size = (size + 1) // 2 if size > FAULTS_FEW else 1
        for first in range(0, len(case.steps), size):
            gone = case.steps[first : first + size]
            what = f"the {case.name_of(gone[0])}" if len(gone) == 1 else f"the {len(gone)} faults that begin"
            words = f"without {what} at {gone[0].start_s:.3g} s" if len(case.steps) > 1 else "without faults"
            yield Change(words, case.having(step for step in case.steps if step not in gone))
        if size == 1:
            return


def _fewer_statements(case: Case) -> Iterator[Change]:
    """Yield the case with each half of the database statements that a fault hits."""
    for step in case.steps:
        names = step.params.get("statements", ())
        if middle := len(names) // 2:
            for half in (names[:middle], names[middle:]):
                words = f"with {step.params.get('action')} only at {'; '.join(half)}"
                yield Change(words, _swapped(case, step, replace(step, params=step.params | {"statements": half})))


def shortened(case: Case, quiet_s: float = QUIET_S) -> Case:
    """Return the case with each fault-free period cut to at most `quiet_s`."""
    steps = []
    saved_s = 0.0
    end_s = 0.0
    for step in case.steps:
        saved_s += max(0.0, step.start_s - end_s - quiet_s)
        end_s = max(end_s, step.stop_s)
        steps.append(at(step, step.start_s - saved_s, step.stop_s - saved_s))
    limit_s = min(case.config.time_limit_s, math.ceil(end_s - saved_s + quiet_s))
    return Case(case.config, tuple(steps)).changed(time_limit_s=limit_s)


def _fewer_seconds(case: Case) -> Iterator[Change]:
    limit_s = case.config.time_limit_s
    if case.steps:
        shorter = [shortened(case, 1.0), shortened(case)]
    else:
        shorter = [case.changed(time_limit_s=max(SECONDS_MIN, limit_s // parts)) for parts in (4, 2)]
    yield from (
        Change(f"in {s:g} s", candidate) for candidate in shorter if (s := candidate.config.time_limit_s) < limit_s
    )


def fewer_nodes(case: Case) -> Iterator[Change]:
    """Yield the case with the next smaller odd number of nodes."""
    if (count := case.config.nodes - 1 - case.config.nodes % 2) >= 1:
        yield Change(f"with {amount(count, 'node')}", _moved(case, replace(case.config, nodes=count)))


def fewer_workers(case: Case) -> Iterator[Change]:
    """Yield variants of a library test with two workers, and with half as many workers as now."""
    for count in (2, case.config.concurrency // 2):
        if 2 <= count < case.config.concurrency:
            yield Change(f"with {count} workers", _moved(case, replace(case.config, nodes=count, concurrency=count)))


def _moved(case: Case, config: RunConfig) -> Case:
    """Return the case on fewer nodes or workers. Faults on removed nodes move to the remaining followers."""
    old = _names(case.config)
    new = _names(config)
    names = dict(zip(old, new + (new[1:] or new) * len(old), strict=False))

    def renamed(value: Any) -> Any:
        if isinstance(value, list) and all(isinstance(item, str) for item in value):
            return [*dict.fromkeys(map(renamed, value))]
        return names.get(value, value) if isinstance(value, str) else value

    def moved(step: Step) -> Step:
        params = {name: renamed(value) for name, value in step.params.items()}
        if step.kind == "partition" and params["shape"] not in possible_shapes(config.nodes):
            params["shape"] = "bridge"  # the nearest to a ring
        if params.get("target") == "all-but-leader" and config.nodes == 1:
            params["target"] = "one"
        if params.get("target") == "minority" and len(params["nodes"]) > (most := max(1, (config.nodes - 1) // 2)):
            params["nodes"] = sorted(params["nodes"])[:most]
        return replace(step, params=params)

    return case._replace(config=config, steps=tuple(map(moved, case.steps)))


def _fewer_clients(case: Case) -> Iterator[Change]:
    """Yield the case with a quarter and with half of its clients, but at least one per node."""
    for parts in (4, 2):
        if (count := max(case.config.nodes, case.config.concurrency // parts)) < case.config.concurrency:
            yield Change(f"with {amount(count, 'client')}", case.changed(concurrency=count))


def _fewer_settings(case: Case) -> Iterator[Change]:
    """Yield a variant with fewer keys, and variants that each drop one tuning option or the `bug` option."""
    options = case.config.options
    if values := workloads.find(case.config.workload)(options).options.get("keys"):
        for count in values[values.index(options.get("keys", values[0])) + 1 :][:1]:
            yield Change(f"with {amount(int(count), 'key')}", case.changed(options=options | {"keys": count}))
    for name in (name for name in options if name != "keys" and name in (*swarm().general.varied, "bug")):
        others = {key: value for key, value in options.items() if key != name}
        yield Change(f"without the option {name}={options[name]}", case.changed(options=others))
