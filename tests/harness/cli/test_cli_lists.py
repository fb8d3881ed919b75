"""The commands that list systems, workloads and faults."""

from __future__ import annotations

import re

import pytest

from kingslayer.harness.cli import lists
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.families.packets import PacketsParams
from kingslayer.nemesis.families.process import ProcessParams


def test_every_parameter_of_every_family_is_told_with_what_it_may_be() -> None:
    """None is of a kind that the list has no word for."""
    for name, each in FAMILIES.items():
        told = lists.parameters_of(each.params)
        assert set(told) == set(each.params.__struct_encode_fields__), name
        assert "any" not in told.values(), name


def test_choices_are_listed_and_other_values_named_by_their_kind() -> None:
    """A choice among words, a number, a list of names; also where a word is added to the choices."""
    told = lists.parameters_of(ProcessParams)
    assert set(told["action"].split("|")) >= {"stop", "signal", "memory"}
    assert (told["period_s"], told["nodes"], told["signal"]) == ("number", "names", "text")
    assert {"halves", "all"} < set(lists.parameters_of(PacketsParams)["shape"].split("|"))


def test_a_fault_that_is_not_part_of_all_says_why(capsys: pytest.CaptureFixture[str]) -> None:
    """`kingslayer nemeses` prints the reason that the family gives."""
    lists.nemeses.main([], standalone_mode=False)
    assert f"{'':12}not in all: {FAMILIES['damage'].why_not_in_all}\n" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["partition", "kill", "pause", "clock"])
def test_a_fault_that_can_aim_at_a_store_lists_its_group(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    lists.nemeses.main([], standalone_mode=False)
    entries = re.split(r"\n(?=\S)", capsys.readouterr().out)
    (entry,) = (entry for entry in entries if entry.startswith(f"{name} "))
    assert "group=" in entry
