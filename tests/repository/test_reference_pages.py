"""The generated reference is what the code declares, and every declaration has its text."""

from __future__ import annotations

import msgspec
import pytest

from benchmarks.manual import fault_tables, key_tables, reference, stored_tables, texts
from kingslayer.clusters.systems.described.keys import LeaseTable
from kingslayer.harness.cli.lists import parameters_of
from kingslayer.history import op
from tests.source import ROOT


def test_the_generated_files_are_up_to_date() -> None:
    """If this fails, run `python -m benchmarks.manual.reference`. A declaration without a text raises MissingText."""
    files = reference.files()
    assert [str(path.relative_to(ROOT)) for path, text in files.items() if path.read_text("utf-8") != text] == []


def test_a_key_without_a_text_stops_the_generation() -> None:
    """A new key cannot be missing from the reference."""
    longer = msgspec.defstruct("Longer", [("colour", str, "")], bases=(LeaseTable,), kw_only=True)
    assert "`ttl_s`" in key_tables.keys(LeaseTable)
    with pytest.raises(texts.MissingText, match="colour"):
        key_tables.keys(longer)


def test_the_table_of_events_has_those_that_are_not_from_clients() -> None:
    """Otherwise `kingslayer check` refuses the history.jsonl of a run that has the event, or the page lacks it."""
    events = stored_tables.events()
    assert [event for event in events for process in event.processes if not op.is_no_client(process, event.f)] == []
    assert {event.f for event in events} == {op.INJECT, op.HEAL, op.AWAIT, *op._OF_TEST, *op._OF_RUN, *op._OF_NODES}


def test_each_parameter_that_the_command_lists_is_on_the_page() -> None:
    """It is explained in the section of its family, or named there with a link."""
    for family in fault_tables.built_in():
        listed = fault_tables.parameters(family.params)
        assert [name for name in parameters_of(family.params) if f"`{name}`" not in listed] == [], family.name
