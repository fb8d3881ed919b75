"""Cycles of dependencies as findings: their names, their sentences, and the steps of their pictures."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.transactions.facts import Facts, key_name
from kingslayer.checkers.transactions.graph import CycleEdge
from kingslayer.checkers.transactions.levels import Edge, ForbiddenCycle, Level
from kingslayer.checkers.transactions.records import READ
from kingslayer.checkers.words import show
from kingslayer.history.history import RecordedOperation
from kingslayer.history.verdict import Link

_REASONS: Final = {
    Edge.WW: "{one} wrote {key} before {other}",
    Edge.WR: "{other} read from {key} what {one} had written",
    Edge.RW: "{one} read {key} before {other} wrote it",
    Edge.UPDATE: "{one} read {key} and wrote it before {other} wrote it",
    Edge.PROCESS: "{one} came before {other} in the same process",
    Edge.REALTIME: "{one} ended before {other} began",
}
_LINKS: Final = {
    Edge.WW: "wrote {key} before",
    Edge.WR: "wrote {key} for",
    Edge.RW: "read {key} before the write of",
    Edge.UPDATE: "replaced {key} before",
    Edge.PROCESS: "was in one process before",
    Edge.REALTIME: "ended before",
}
"""The same for a picture, where they stand between the two transactions."""
_BECAUSE: Final = _REASONS | {
    Edge.WR: "{other} saw what {one} had written to {key}",
    Edge.RW: "{one} read {key} and did not see the {value} that {other} wrote there",
}
"""The same for the steps of a report."""
_SHOWN_MAX: Final = 8
"""A sentence tells this many steps of a cycle."""


def known_cycles(facts: Facts, level: Level) -> list[Finding]:
    """Return the cycles of the simplest kind that the level forbids, if there are any."""
    # Prefer cycles that do not depend on the order of processes or of real time.
    for order in dict.fromkeys((Edge(0), level.order)):
        for stage in level.cycles:
            if findings := [_finding(facts, steps, stage) for steps in facts.graph.cycles(stage, order)]:
                return findings
    return []


def kind_of(stage: ForbiddenCycle, cycles: Sequence[Sequence[CycleEdge]], order: Edge) -> str:
    """Return Elle's name for the anomaly that the cycles prove, such as "read skew (G-single-realtime)"."""
    kind = stage.name
    # G-single has exactly one anti-dependency.
    if stage.apart and any(sum(step.kind is Edge.RW for step in steps) > 1 for steps in cycles):
        kind = "read skew (G-nonadjacent)"
    # The suffix goes before the closing parenthesis of the name.
    suffix = {Edge.PROCESS: "-process)", Edge.REALTIME: "-realtime)"}.get(order, ")")
    return kind.replace(")", suffix)


def names_of(numbers: Iterable[int]) -> dict[int, str]:
    """Return T1, T2 and so on for some transactions."""
    return {number: f"T{count}" for count, number in enumerate(dict.fromkeys(numbers), 1)}


def told(facts: Facts, steps: Sequence[CycleEdge], names: Mapping[int, str]) -> str:
    """Write why each transaction of a cycle comes before the next one."""
    reasons = [
        _REASONS[step.kind].format(one=names[step.source], other=names[step.target], key=_key(facts, step))
        for step in steps[:_SHOWN_MAX]
    ]
    left_out = len(steps) - _SHOWN_MAX
    more = f", and {left_out} more such steps lead back to {names[steps[0].source]}" if left_out > 0 else ""
    return f"{', and '.join(reasons)}{more}: {'neither' if len(steps) == 2 else 'none of them'} can be first"


def introduced(facts: Facts, names: Mapping[int, str]) -> str:
    """Return a sentence that says which process ran each transaction, and when it began."""
    operations = [facts.operation(number) for number in names][:_SHOWN_MAX]
    begins = facts.clock.texts(*(operation.begin_ns for operation in operations))
    return "; ".join(
        f"{name} is of {operation.who}" + (f" at {begin}" if begin else "")
        for name, operation, begin in zip(names.values(), operations, begins, strict=False)
    )


def _key(facts: Facts, step: CycleEdge) -> str:
    return facts.name(step.key) if step.key >= 0 else ""


def _finding(facts: Facts, steps: Sequence[CycleEdge], stage: ForbiddenCycle) -> Finding:
    """Return the finding for one cycle. Its witness includes the reads that show the order of the appends."""
    names = names_of(step.source for step in steps)
    operations = {number: facts.operation(number) for number in names}
    links = tuple(
        Link(
            operations[step.source].invocation.index,
            operations[step.target].invocation.index,
            _LINKS[step.kind].format(key=_key(facts, step)),
            _because(step, names, operations, _key(facts, step)),
        )
        for step in steps
    )
    order = next((step.kind for step in steps if step.kind in Edge.PROCESS | Edge.REALTIME), Edge(0))
    ww_keys = {step.key for step in steps if step.kind is Edge.WW} & facts.longest_readers.keys()
    return Finding(
        kind_of(stage, [steps], order),
        f"{told(facts, steps, names)}. {introduced(facts, names)}",
        events_of(*operations.values(), *(facts.operation(facts.longest_readers[key]) for key in ww_keys)),
        cycle=links if len(steps) <= _SHOWN_MAX else (),
        wrong=next((operations[step.source] for step in steps if step.kind is Edge.RW), None),
    )


def _because(step: CycleEdge, names: Mapping[int, str], operations: Mapping[int, RecordedOperation], key: str) -> str:
    """Return the report's sentence on why the source of an edge precedes its target."""
    source, target = (f"{names[number]} ({operations[number].who})" for number in (step.source, step.target))
    parts = (operations[step.target].answer or operations[step.target].invocation).value
    # Each part is [f, key, value].
    written = [show(part[2]) for part in parts if part[0] not in READ and key_name(part[1]) == key] or ["value"]
    return _BECAUSE[step.kind].format(one=source, other=target, key=key, value=written[-1])
