"""Mutations of a case, which make the anomaly more frequent or the case smaller. Pure functions.

A changed case may be impossible, such as one with two kills of all nodes at a time. The search leaves those out.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain, cycle
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.system_info import info_of
from kingslayer.harness.bugs.shrink.cases import FAULTS_FEW, REST_S, Case, at, length_s
from kingslayer.harness.cluster.planning.beside import with_workloads
from kingslayer.harness.cluster.registry import find_system, find_workload
from kingslayer.harness.subjects import kind_of
from kingslayer.nemesis.grudge import possible_shapes
from kingslayer.nemesis.targets import LEADER
from kingslayer.options.conditions import spelled_episodes
from kingslayer.options.config import CLUSTER, RunConfig, Step
from kingslayer.options.varied import VARIED
from kingslayer.reports.words import amount

QUIET_S: Final = 3.0
"""The fault-free time that a shortened run keeps before, between and after its faults."""
FAULT_S_MIN: Final = 0.01
"""A schedule refuses a fault that rounding has left without any duration."""
SECONDS_MIN: Final = 2.0
"""A shorter run would have too few operations for a verdict."""
RATE_MAX: Final = 1000.0
"""The limit for operations per second. More would overload a small machine."""
OP_TIMEOUT_S_MIN: Final = 0.3
"""With a shorter timeout, operations would time out without any fault."""


class Reduction(NamedTuple):
    """A smaller case, with a label for the change, such as "with 1 node"."""

    words: str
    case: Case


def stronger(case: Case) -> Iterator[Case]:
    """Yield variants of a case that may reproduce the anomaly more often, the most promising first.

    The factors are coarse on purpose. Each variant gets only a few runs, which could not show a small gain.
    """
    if case.is_repeated:
        yield from on_all(case)
        yield longer(case)
        yield on_leader(case)
        yield from _other_timings(case)
    if case.config.subject == CLUSTER:
        yield from _busier_clients(case)
    if case.rest_s is not None:
        for step in case.steps[:FAULTS_FEW]:
            if "hold_ms" in step.params:  # a longer stop at a failpoint widens the race
                yield _with_step_replaced(
                    case, step, replace(step, params=step.params | {"hold_ms": 4 * step.params["hold_ms"]})
                )
        yield Case.repeating(case.config, case.steps, 2.5 * case.rest_s)  # the cluster may need longer to recover


def _other_timings(case: Case) -> Iterator[Case]:
    """Yield quicker episodes, and then episodes in which one fault lasts longer, comes earlier, or comes later."""
    yield _stretched(case, 0.5)
    yield Case.repeating(case.config, case.steps, REST_S / 2)
    # For a single fault, `longer` has tried this. Only the first FAULTS_FEW are varied, because each variant costs
    # runs.
    if len(case.steps) > 1:
        for step in case.steps[:FAULTS_FEW]:
            yield _with_step_replaced(case, step, _lasting(step, 2 * length_s(step)))
    for step in case.steps[1:FAULTS_FEW]:
        for shift_s in (-step.start_s / 2, 0.5):
            yield _with_step_replaced(case, step, at(step, step.start_s + shift_s, step.stop_s + shift_s))


def _busier_clients(case: Case) -> Iterator[Case]:
    """Yield variants in which more requests meet a fault."""
    config = case.config
    # The rate 0 means no limit, so it cannot be raised.
    if 0 < 3 * config.rate <= RATE_MAX:
        yield case.changed(rate=3 * config.rate)
    if case.steps and config.op_timeout_s > OP_TIMEOUT_S_MIN:  # clients that give up early reach the next leader
        yield case.changed(op_timeout_s=max(OP_TIMEOUT_S_MIN, round(config.op_timeout_s / 4, 1)))


def on_all(case: Case) -> Iterator[Case]:
    """Yield a variant in which the last fault with a `target` hits all nodes.

    Yield nothing if there is no such fault.
    """
    targeted = [step for step in case.steps if "target" in step.params]
    if targeted and case.config.nodes > 1:
        last = targeted[-1]
        yield _with_step_replaced(case, last, _retargeted(last, target="all", nodes=_names(case.config)))


def on_leader(case: Case) -> Case:
    """Return the case with all faults aimed at the leader, or at the worker that holds the lock or task."""
    kind = kind_of(case.config)
    first = _names(case.config)[0]  # in a cluster's episode, this name stands for the leader

    def aimed(step: Step) -> Step:
        if "order" in step.params and step.kind == "partition":  # the shape "one" isolates the first node
            return replace(step, params=step.params | {"shape": "one", "order": _names(case.config)})
        if step.when or step.params.get("target") in (None, LEADER):  # its moment or its family chooses the node
            return step
        if kind.has_workers:
            return _retargeted(step, target=LEADER, nodes=[LEADER], otherwise=first)
        return _retargeted(step, target="one", nodes=[first])

    if not kind.has_leader or case.config.nodes <= 1:
        return case
    return case.having(map(aimed, case.steps))


def _retargeted(step: Step, **targets: Any) -> Step:
    """Return a fault with new targets. Its old `otherwise`, the node to hit if nobody leads, no longer applies."""
    params = {name: value for name, value in step.params.items() if name != "otherwise"}
    return replace(step, params=params | targets)


def longer(case: Case) -> Case:
    """Return a copy whose faults last longer, so that they are more likely to outlast a server's timeouts.

    The factor is a compromise: the longer the faults, the fewer episodes fit into a run.
    """
    return _stretched(case, 1.6)


def _stretched(case: Case, factor: float) -> Case:
    """Return the case with all times of its faults multiplied, and rounded for the reader of the stored case."""
    steps = []
    for step in case.steps:
        start_s = round(factor * step.start_s, 1)
        stop_s = max(round(factor * step.stop_s, 1), start_s + FAULT_S_MIN)
        when = replace(step.when, lasts_s=round(factor * step.when.lasts_s, 2)) if step.when else None
        steps.append(replace(at(step, start_s, stop_s), when=when))
    return case.having(steps)


def _lasting(step: Step, seconds: float) -> Step:
    """Return a fault with another duration. A fault that waits for a moment has its duration in `when`."""
    when = replace(step.when, lasts_s=seconds) if step.when else None
    return replace(at(step, step.start_s, step.stop_s + seconds - length_s(step)), when=when)


def _with_step_replaced(case: Case, old: Step, new: Step) -> Case:
    return case.having(new if step is old else step for step in case.steps)


def _names(config: RunConfig) -> list[str]:
    return kind_of(config).node_names(config)


def smaller(case: Case) -> Iterator[Reduction]:
    """Yield simplified variants of a test case, such as with fewer faults or nodes, in the order to try them."""
    yield from _fewer_workloads(case)
    if case.steps and not case.is_repeated:  # this makes the later runs cheaper
        yield from _fewer_seconds(case)
    yield from fewer_faults(case)
    yield from _fewer_statements(case)
    yield from _milder_conditions(case)
    if kind_of(case.config).has_workers:
        yield from fewer_workers(case)
    else:
        yield from fewer_nodes(case)
        yield from _fewer_clients(case)
    if not case.steps:
        yield from _fewer_seconds(case)
    if case.config.subject == CLUSTER:
        yield from _fewer_settings(case)


def _fewer_workloads(case: Case) -> Iterator[Reduction]:
    """Yield the case with each of its workloads alone, and then without each. Its own may be a bystander of a crash."""
    config = case.config
    group = (config.workload, *config.beside)
    if config.beside:
        for name in group:
            yield Reduction(f"with only the workload {name}", case._replace(config=with_workloads(config, name)))
    if len(group) > 2:
        for name in reversed(group):
            first, *others = (other for other in group if other != name)
            yield Reduction(f"without the workload {name}", case._replace(config=with_workloads(config, first, others)))


def fewer_faults(case: Case) -> Iterator[Reduction]:
    """Yield the case without each half of the faults, then without each quarter, and so on down to single ones.

    This is delta debugging (Zeller and Hildebrandt, 2002), in the form that tries only complements.
    """
    size = len(case.steps)
    while size:
        # With few faults left in a group, go straight to single ones.
        size = (size + 1) // 2 if size > FAULTS_FEW else 1
        for first in range(0, len(case.steps), size):
            removed = case.steps[first : first + size]
            what = f"the {case.name_of(removed[0])}" if len(removed) == 1 else f"the {len(removed)} faults that begin"
            words = f"without {what} at {removed[0].start_s:.3g} s" if len(case.steps) > 1 else "without faults"
            yield Reduction(words, case.having(step for step in case.steps if step not in removed))
        if size == 1:
            return


def _fewer_statements(case: Case) -> Iterator[Reduction]:
    """Yield the case with each half of the database statements that a fault hits."""
    for step in case.steps:
        names = step.params.get("statements", ())
        middle = len(names) // 2
        if middle:
            for half in (names[:middle], names[middle:]):
                words = f"with {step.params.get('action')} only at {'; '.join(half)}"
                yield Reduction(
                    words, _with_step_replaced(case, step, replace(step, params=step.params | {"statements": half}))
                )


def _milder_conditions(case: Case) -> Iterator[Reduction]:
    """Yield the case with less of each drawn condition that is a parameter of a fault, and with shorter faults."""
    if not spelled_episodes(case.config.options):
        return
    for step in case.steps:
        params = step.params
        milder: dict[str, dict[str, Any]] = {}
        if params.get("mib", 0) >= 1:
            milder[f"with {params['mib'] / 2:g} MiB"] = {"mib": params["mib"] / 2}
        if params.get("runs_on"):
            milder["with the removed node stopped"] = {"runs_on": False}
        if step.kind == "partition" and params["shape"] in ("halves", "one-way") and "shares" not in params:
            milder["with one node cut off"] = {"shape": "one"}
        for words, changes in milder.items():
            yield Reduction(words, _with_step_replaced(case, step, replace(step, params=params | changes)))
        if length_s(step) > step.write_s + QUIET_S:
            seconds = round((step.write_s + length_s(step)) / 2, 1)
            words = f"with the {case.name_of(step)} cut to {seconds:g} s"
            yield Reduction(words, _with_step_replaced(case, step, _lasting(step, seconds)))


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


def _fewer_seconds(case: Case) -> Iterator[Reduction]:
    """Yield shorter runs, the shortest first.

    The pauses between the faults shrink. A case without faults gets a quarter and half of its time limit.
    """
    limit_s = case.config.time_limit_s
    if case.steps:
        shorter = [shortened(case, 1.0), shortened(case)]
    else:
        shorter = [case.changed(time_limit_s=max(SECONDS_MIN, limit_s // divisor)) for divisor in (4, 2)]
    for candidate in shorter:
        if candidate.config.time_limit_s < limit_s:
            yield Reduction(f"in {candidate.config.time_limit_s:g} s", candidate)


def fewer_nodes(case: Case) -> Iterator[Reduction]:
    """Yield the case with the next smaller odd number of nodes.

    An even size tolerates no more failures than the odd size below it, so it is not tried.
    """
    nodes = case.config.nodes
    count = nodes - 2 if nodes % 2 else nodes - 1
    if count >= 1:
        yield Reduction(f"with {amount(count, 'node')}", _on_fewer_nodes(case, replace(case.config, nodes=count)))


def fewer_workers(case: Case) -> Iterator[Reduction]:
    """Yield variants of a library test with two workers, and with half as many workers as now.

    Two is the minimum, because a lone worker competes with nobody. Each worker is both a node and a client.
    """
    for count in (2, case.config.concurrency // 2):
        if 2 <= count < case.config.concurrency:
            yield Reduction(
                f"with {count} workers", _on_fewer_nodes(case, replace(case.config, nodes=count, concurrency=count))
            )


def _on_fewer_nodes(case: Case, config: RunConfig) -> Case:
    """Return the case on fewer nodes or workers. Faults on removed nodes move to the remaining followers."""
    old = _names(case.config)
    new = _names(config)
    # In an episode, the first name stands for the leader.
    followers = new[1:] or new
    new_name_of = dict(zip(old, chain(new, cycle(followers)), strict=False))
    minority = max(1, (config.nodes - 1) // 2)

    def renamed(value: Any) -> Any:
        if isinstance(value, list) and all(isinstance(item, str) for item in value):
            return [*dict.fromkeys(map(renamed, value))]
        return new_name_of.get(value, value) if isinstance(value, str) else value

    def moved(step: Step) -> Step:
        params = {name: renamed(value) for name, value in step.params.items()}
        if step.kind == "partition" and params["shape"] not in possible_shapes(config.nodes):
            params["shape"] = "bridge"  # the nearest to a ring, which needs more nodes
        if params.get("target") == "all-but-leader" and config.nodes == 1:
            params["target"] = "one"
        if params.get("target") == "minority" and len(params["nodes"]) > minority:
            params["nodes"] = sorted(params["nodes"])[:minority]
        return replace(step, params=params)

    return case._replace(config=config, steps=tuple(map(moved, case.steps)))


def _fewer_clients(case: Case) -> Iterator[Reduction]:
    """Yield the case with a quarter and with half of its clients, but at least one per node."""
    for divisor in (4, 2):
        count = max(case.config.nodes, case.config.concurrency // divisor)
        if count < case.config.concurrency:
            yield Reduction(f"with {amount(count, 'client')}", case.changed(concurrency=count))


def _fewer_settings(case: Case) -> Iterator[Reduction]:
    """Yield a variant with fewer keys, and variants that each drop one tuning option or the `bug` option."""
    options = case.config.options
    workload = find_workload(case.config.system, case.config.workload)(options)
    key_counts = workload.options.get("keys")  # the default, and then fewer
    if key_counts:
        next_index = key_counts.index(options.get("keys", key_counts[0])) + 1
        if next_index < len(key_counts):
            count = key_counts[next_index]
            yield Reduction(f"with {amount(int(count), 'key')}", case.changed(options=options | {"keys": count}))

    # `varied` has the tuning options that `kingslayer hunt` sets at random, and `bug` plants a deliberate bug.
    # Any other option, unless it is one of `small`, may say what the system promises, so it must stay.
    needless = (*VARIED, *info_of(find_system(case.config.system)).small, "bug")
    for name in options:
        if name != "keys" and name in needless:
            others = {key: value for key, value in options.items() if key != name}
            yield Reduction(f"without the option {name}={options[name]}", case.changed(options=others))
