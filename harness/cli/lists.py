"""Commands that list what can be chosen: systems, workloads and faults."""

from __future__ import annotations

import os
import sys
import textwrap
from collections.abc import Collection, Mapping
from typing import Any

import click
from msgspec import inspect

from kingslayer.api.system_info import info_of
from kingslayer.harness.cli import output
from kingslayer.text.terminal import columns

_KINDS = {
    inspect.FloatType: "number",
    inspect.IntType: "number",
    inspect.BoolType: "yes or no",
    inspect.StrType: "text",
    inspect.DictType: "table",
}


@click.command("systems")
@click.argument("chosen", metavar="[SYSTEM]", required=False)
def systems(chosen: str | None) -> None:
    """List the systems that can be tested, or one SYSTEM with the bugs that it can switch on."""
    from kingslayer.clusters.systems import SYSTEMS
    from kingslayer.harness.cluster.registry import make_system, split_system

    for name in [chosen] if chosen else SYSTEMS:
        system = make_system(*split_system(name), {})
        info = info_of(system)
        traits = {"versions": info.versions, "facets": system.facets, "reads": info.options.get("reads", ())}
        _print(system.name, info.summary, traits)
        if chosen:
            _print_bugs(system)


def _print_bugs(system: Any) -> None:
    """Print the bugs that a system can switch on, grouped by the workloads that can find them."""
    from kingslayer.harness.cluster.testbeds import workloads_for_bug

    bugs_by_title: dict[str, dict[str, str]] = {}
    for bug, summary in info_of(system).bugs.items():
        fitting = workloads_for_bug(system, bug)
        title = "any workload" if fitting == workloads_for_bug(system, None) else f"--workload {' or '.join(fitting)}"
        bugs_by_title.setdefault(title, {})[bug] = summary
    for title, summaries in bugs_by_title.items():
        output.lines(["", *textwrap.wrap(f"--option bug=NAME, with {title}:", columns())])
        for bug, summary in summaries.items():
            output.lines(textwrap.wrap(f"  {bug:29}{summary}", columns(), subsequent_indent=" " * 31))


@click.command("workloads")
def workloads() -> None:
    """List the workloads, with the facets that a system needs for each."""
    from kingslayer.workloads import every

    for name, make in every().items():
        workload = make({})
        _print(name, workload.summary, {"facets": workload.facets})


@click.command("nemeses")
def nemeses() -> None:
    """List the faults, with their parameters, and the scenarios. They include the own faults of this folder."""
    from kingslayer.harness.cluster.registry import find_faults
    from kingslayer.nemesis import FAMILIES, groups, scenarios
    from kingslayer.options.config import DESCRIPTION

    find_faults(DESCRIPTION if os.path.isfile(DESCRIPTION) else "")
    for name, family in FAMILIES.items():
        kinds = parameters_of(family.params)
        if name in groups.ACTIONS:  # the family itself never sees these
            kinds |= {groups.GROUP: "text", groups.MEMBERS: "names"}
        parameters = [f"{field}={kind}" for field, kind in kinds.items()]
        left_out = [family.why_not_in_all] if family.why_not_in_all else []
        _print(name, family.summary, {"parameters": parameters, "not in all": left_out})
    for name in scenarios.FILES:
        scenario = scenarios.shipped(name)
        traits = {"faults": scenario.families(), "aims at": [scenario.facts.reaches]}
        _print(name, f"is a scenario for this mistake: {scenario.facts.mistake}", traits)


def _print(name: str, summary: str, traits: Mapping[str, Collection[str]]) -> None:
    """Print a name with its summary, and below it the traits that it has."""
    texts = [
        f"{name:14} {summary}",
        *(f"{'':15}{key}: {', '.join(values)}" for key, values in traits.items() if values),
    ]
    output.lines(output.wrapped(text, sys.stdout, 17) for text in texts)


def parameters_of(params: type) -> dict[str, str]:
    """Return the parameters of a fault by name, each with the values that it takes."""
    described: Any = inspect.type_info(params)
    return {field.encode_name: _kind(field.type) for field in described.fields}


def _kind(kind: inspect.Type) -> str:
    """Describe the values that a type allows, such as "number" or "one|all"."""
    if isinstance(kind, inspect.LiteralType):
        return "|".join(map(str, kind.values))
    if isinstance(kind, inspect.VarTupleType | inspect.ListType):
        inner = _kind(kind.item_type)
        return "names" if inner == "text" else f"list of {inner}"
    if isinstance(kind, inspect.UnionType):
        return "|".join(map(_kind, kind.types))
    return _KINDS.get(type(kind), "any")
