"""The tables of docs/reference/faults.md say what the families declare."""

from __future__ import annotations

import re
import typing

import pytest

from kingslayer.clusters.backends.docker import CAPABILITIES
from kingslayer.clusters.backends.simulated.backend import SimulatedBackend
from kingslayer.nemesis import FAMILIES
from tests.source import ROOT

PAGE = (ROOT / "docs/reference/faults.md").read_text()


@pytest.mark.parametrize("family", FAMILIES.values(), ids=FAMILIES)
def test_the_row_of_a_family_is_what_it_declares(family):
    """Effects, rights and needs are those of the code."""
    row = next(line for line in PAGE.splitlines() if line.startswith(f"| [{family.name}]"))
    rights = {CAPABILITIES[part] for part in (*family.uses, *family.may_use) if part in CAPABILITIES}
    needs = [
        family.nodes_min > 1 and f"{family.nodes_min} nodes",
        set(family.uses) & set(SimulatedBackend("").lacks) and "real nodes",
        family.needs and f"`{family.needs.__name__}`",
        family.why_not_in_all and "not in `all`",
    ]
    expected = [", ".join(filter(None, cell)) for cell in (family.effects, sorted(rights), needs)]
    assert [cell.strip() for cell in row.split("|")[3:-1]] == expected


@pytest.mark.parametrize(
    ("name", "parameter"),
    [("partition", "shape"), ("process", "action"), ("clock", "shape"), ("disk", "trouble"), ("damage", "how")],
)
def test_the_table_of_a_parameter_has_its_values(name, parameter):
    """Each value has a row, and each row is a value."""
    section = PAGE.partition(f"\n## {name}\n")[2].partition("\n## ")[0]
    values = typing.get_args(typing.get_type_hints(FAMILIES[name].params)[parameter])
    assert set(re.findall(r"^\| `([\w-]+)` \|", section, re.MULTILINE)) == {parameter, *values}
