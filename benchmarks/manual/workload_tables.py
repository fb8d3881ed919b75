"""The parts of the reference that come from the built-in workloads, their options and their promises."""

from __future__ import annotations

from itertools import groupby

from benchmarks.manual.texts import MissingText, codes, prose, table
from kingslayer import workloads
from kingslayer.api.optional_parts import OPTIONAL_PARTS
from kingslayer.primitives.registry import promise_table
from kingslayer.workloads.option_texts import OPTION_TEXTS
from kingslayer.workloads.workload import Workload

VALUES_MAX = 8
"""The text of an option with more values links to them."""


def _built_in() -> dict[str, Workload]:
    return {name: make({}) for name, make in {**workloads.WORKLOADS, **workloads.ON_REQUEST}.items()}


def overview() -> str:
    """Return the table with a row for each workload, as in `kingslayer workloads`."""
    rows = [(f"[{name}](#{name})", workload.summary, codes(workload.facets)) for name, workload in _built_in().items()]
    return table(("workload", "what it checks", "facets"), rows)


def sections() -> str:
    """Return a section for each workload."""
    return "\n\n".join(f"### {name}\n\n{prose(type(workload))}" for name, workload in _built_in().items())


def options() -> str:
    """Return the table of the workloads' options."""
    owners: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for name, workload in _built_in().items():
        for option, values in workload.options.items():
            owners.setdefault((option, tuple(values)), []).append(name)

    if unmatched := {option for option, _ in owners} ^ OPTION_TEXTS.keys():
        raise MissingText(f"workloads/option_texts.py and the workloads differ in {sorted(unmatched)}")
    rows = [
        (f"`{option}`", ", ".join(names), codes(values) if len(values) <= VALUES_MAX else "", OPTION_TEXTS[option])
        for (option, values), names in sorted(owners.items())
    ]
    return table(("option", "workloads", "values, the default first", "meaning"), rows)


def promises() -> str:
    """Return a table of promises for each group of workloads."""
    parts = []
    for names, group in groupby(promise_table(), lambda promise: promise.workloads):
        rows = []
        for promise in group:
            mark = r" \*" if promise.is_discovered else ""
            needs = ", ".join([*promise.needs, *(condition.fact for condition in promise.testable_with)])
            rows.append((f"`{promise.name}`", promise.sentence + mark, needs, promise.situation))
        parts.append(f"### {', '.join(names) or 'Every workload'}")
        parts.append(table(("name", "promise", "needs", "the situation that tests it"), rows))
    return "\n\n".join(parts)


def further_promises() -> str:
    """Return the table of the promises that a description can add to a facet."""
    facets: dict[tuple[str, str], list[str]] = {}
    for facet, optional in OPTIONAL_PARTS.items():
        for name, sentence in optional.further_promises.items():
            facets.setdefault((name, sentence), []).append(facet)
    rows = [(f"`{name}`", codes(owners), sentence) for (name, sentence), owners in facets.items()]
    return table(("in `promises`", "facets", "the service promises that"), rows)
