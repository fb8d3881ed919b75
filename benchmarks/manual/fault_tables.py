"""The parts of docs/reference/faults.md that come from each `Family` and the struct of its parameters."""

from __future__ import annotations

import re
import typing
from collections.abc import Iterator, Sequence

import msgspec

from benchmarks.manual.texts import MissingText, as_toml, codes, default_of, one_line, paragraphs_of, prose, table
from kingslayer.clusters.backends.docker import CAPABILITIES
from kingslayer.clusters.backends.simulated.backend import SimulatedBackend
from kingslayer.harness.cli.lists import parameters_of
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.families.crash_point import CrashPointParams
from kingslayer.nemesis.families.lose_answer import LoseAnswerParams
from kingslayer.nemesis.families.membership import MembershipParams
from kingslayer.nemesis.families.packets import PacketsParams
from kingslayer.nemesis.family import Family, Resource
from kingslayer.nemesis.targets import TargetParams

LENDERS = {
    TargetParams: "[the targets](#targets)",
    PacketsParams: "[packets](#packets)",
    CrashPointParams: "[crash-point](#crash-point)",
    MembershipParams: "[membership](#membership)",
    LoseAnswerParams: "[lose-answer](#lose-answer)",
}
"""The places that explain the parameters which several families have."""


def built_in() -> list[Family]:
    """Return the families that come with kingslayer, by name."""
    return [family for _, family in sorted(FAMILIES.items()) if not family.is_own]


def overview() -> str:
    """Return the table with a row for each family."""
    return table(("family", "what it does", "effects", "capabilities", "needs"), map(_row, built_in()))


def _row(family: Family) -> Sequence[str]:
    capabilities = {CAPABILITIES[part] for part in (*family.uses, *family.may_use) if part in CAPABILITIES}
    needs = []
    if family.nodes_min > 1:
        needs.append(f"{family.nodes_min} nodes")
    if set(family.uses) & set(SimulatedBackend("").lacks):
        needs.append("real nodes")
    if family.needs:
        needs.append(f"`{family.needs.__name__}`")
    if family.why_not_in_all:
        needs.append("not in `all`")
    link = f"[{family.name}](#{family.name})"
    return link, family.summary, ", ".join(family.effects), ", ".join(sorted(capabilities)), ", ".join(needs)


def overlaps() -> str:
    """Return the table of the resources that each family reserves."""
    rows = []
    for resource in typing.get_args(Resource):
        families = [family for family in built_in() if resource in family.resources]
        on_targets = codes(family.name for family in families if not family.cluster_wide)
        on_all_nodes = codes(family.name for family in families if family.cluster_wide)
        rows.append((f"`{resource}`", on_targets, on_all_nodes))
    return table(("resource", "changed on the affected nodes by", "changed on all nodes by"), rows)


def sections() -> str:
    """Return a section for each family."""
    return "\n\n".join(
        f"### {family.name}\n\n{prose(family.params)}\n\n{parameters(family.params)}" for family in built_in()
    )


def parameters(params: type[msgspec.Struct]) -> str:
    """Return the list of a fault's parameters. Those that another place explains are only named."""
    items = []
    borrowed: dict[str, list[str]] = {}
    for field in msgspec.structs.fields(params):
        if lender := _lender(params, field.name):
            borrowed.setdefault(lender, []).append(f"`{field.name}`")
        else:
            items += _item(params, field)
    items += [f"- {', '.join(names)}: see {lender}." for lender, names in borrowed.items()]
    return "\n".join(items)


def _lender(params: type[msgspec.Struct], name: str) -> str:
    """Return the link to the place that explains a parameter; "" if that is here."""
    for lender, link in LENDERS.items():
        if lender is params:
            return ""
        if name in lender.__struct_fields__ and _is_same(params, lender, name):
            return link
    return ""


def _is_same(params: type[msgspec.Struct], lender: type[msgspec.Struct], name: str) -> bool:
    """Return whether two structs have one parameter. `access` declares the targets again, without their texts."""
    try:
        return paragraphs_of(params, name) == paragraphs_of(lender, name)
    except MissingText:
        return lender is TargetParams


def _item(params: type[msgspec.Struct], field: msgspec.structs.FieldInfo) -> Iterator[str]:
    """Yield the line of a parameter, and one below it for each value that its text lists."""
    text, *values = re.split(r"\n- ", paragraphs_of(params, field.name))
    if values:
        listed = {value.split("`")[1] for value in values}
        if unexplained := _choices(field.type) - listed:
            raise MissingText(f"the list of {params.__name__}.{field.name} lacks {sorted(unexplained)}")

    facts = [] if values else [parameters_of(params)[field.name].replace("|any", "").replace("|", ", ")]
    if default := default_of(field):
        facts.append(f"default `{as_toml(default)}`")
    known = [fact for fact in facts if fact != "any"]
    in_brackets = f" ({'; '.join(known)})" if known else ""

    yield f"- `{field.name}`{in_brackets}: {one_line(text)}"
    yield from (f"    - {one_line(value)}" for value in values)


def _choices(annotation: object) -> set[str]:
    """Return the words that a type allows."""
    if isinstance(annotation, str):
        return {annotation}
    return {word for part in typing.get_args(annotation) for word in _choices(part)}
