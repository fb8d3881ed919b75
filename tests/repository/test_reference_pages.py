"""The generated reference is what the code declares, and every declaration has its text."""

from __future__ import annotations

import msgspec
import pytest

from benchmarks.manual import key_tables, reference, texts
from kingslayer.clusters.systems.described.keys import LeaseTable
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
