"""The fixture `wording` and the scan for pinned phrases fail when they should."""

from __future__ import annotations

import ast

import pytest

from kingslayer import HistoryError, UsageError
from tests.repository.pinned_phrases import is_phrase, pinned_in, strings_of_the_product
from tests.source import ROOT
from tests.wording import Wording, gives


@pytest.mark.parametrize(
    ("fact", "given"),
    [(4, True), (0.45, True), ("n1", True), ("--rate", True), (45, False), (0, False), ("n", False), ("n2", False)],
)
def test_a_fact_is_a_whole_word_or_number(fact, given) -> None:
    """A part of another number or name is not the fact."""
    assert gives(["n1 at 0.45 s, --rate=n22", "read 4."], fact) is given


def test_an_equal_snapshot_excuses_no_lost_fact_and_no_wrong_class(tmp_path) -> None:
    """An update of the snapshots cannot hide these mistakes."""
    wording = Wording("n1 failed", tmp_path)
    wording("n1 failed", "n1")
    with pytest.raises(AssertionError, match="n2"):
        wording("n1 failed", "n2")
    with pytest.raises(AssertionError, match="make wording"), wording.raises(UsageError, "n1"):
        raise UsageError("n1 failed", "retry")
    with pytest.raises(HistoryError), wording.raises(UsageError):
        raise HistoryError("n1 failed")


def test_what_differs_between_runs_is_masked(tmp_path, tmp_path_factory) -> None:
    """A fact is looked for before it is masked."""
    wording = Wording("<tmp>/a <project>/b.py:<line> 127.0.0.1:<port> <varies>", tmp_path_factory.getbasetemp())
    wording(f"{tmp_path}/a {ROOT}/b.py:7 127.0.0.1:40123 pid=9", tmp_path / "a", 40123, varies=r"pid=\d+")


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("def test(): assert TEXT in said", True),
        ("def test():\n with raises(Error, match=TEXT): pass", True),
        ("def test(): wording(said, TEXT)", True),
        ("@mark.parametrize(names, [(1, TEXT)])\ndef test(): pass", True),
        ("CASES = {1: TEXT}\n@mark.parametrize(names, CASES)\ndef test(): pass", True),
        ("@mark.parametrize(names, [(TEXT, 1)])\ndef test(): pass", False),
        ("def test(): assert said, TEXT", False),
        ("def test(): assert read() == 'quick brown foxes jump over lazy dogs'", False),
    ],
)
def test_the_scan_tells_wording_from_input(source, found) -> None:
    """A message of the product counts where a test expects it. A case's input and a test's own words do not."""
    message = next(text for text in strings_of_the_product() if is_phrase(text))
    assert bool(pinned_in(ast.parse(source.replace("TEXT", repr(message))))) is found
