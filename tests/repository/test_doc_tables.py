"""The manual's tables of options and defaults are held to the code."""

from __future__ import annotations

import re

import msgspec
import pytest

from kingslayer import Cause
from kingslayer.addons.maelstrom.options import Options
from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.session.sources.night_file import NightFile
from tests.source import ROOT

LISTED_ELSEWHERE = {"bug"}
"""Options whose values have a page of their own."""


def table(page: str, heading: str) -> list[list[str]]:
    """Return the cells of the first table after a heading, without its head."""
    section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1]
    lines = re.search(r"(?:^\|.*\n)+", section, re.MULTILINE)[0].splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines[2:]]


def quoted(cell: str) -> list[str]:
    """Return what stands between backticks."""
    return re.findall(r"`([^`]+)`", cell)


def words(cell: str) -> set[str]:
    """Return the words of a cell, up to a restriction such as ", on etcd"."""
    return set(re.findall(r"[\w-]+", cell.partition(", on ")[0]))


def test_the_options_of_systems_have_their_values_and_defaults():
    """Each option of each owner has a row, which names every value, and the default first."""
    owners = {name: info_of(find_system(name)("", {})).options for name in SYSTEMS}
    rows = table("reference/systems.md", "Options")
    stated = {(owner, quoted(name)[0]): quoted(text) for name, of, text in rows for owner in words(of) & owners.keys()}
    declared = {(owner, name): values for owner, options in owners.items() for name, values in options.items()}
    assert stated.keys() == declared.keys()
    for (owner, name), values in declared.items():
        if values and name not in LISTED_ELSEWHERE:
            assert stated[owner, name][0] == values[0], (owner, name)
            assert set(values) <= set(stated[owner, name]), (owner, name)


def test_the_readme_counts_the_findings():
    """The numbers of new and known bugs are those of the rows in findings.md."""
    stated = re.findall(r"\[(\d+) \w+\]\(docs/findings.md#(\w+)-bugs\)", (ROOT / "README.md").read_text())
    rows = {kind: len(table("findings.md", f"{kind.title()} bugs")) for kind in ("new", "known")}
    assert {kind: int(count) for count, kind in stated} == rows


def test_each_new_bug_has_a_script_without_kingslayer():
    """The bug's report names a script that lies beside it, and that does not import kingslayer."""
    for row in table("findings.md", "New bugs"):
        report = ROOT / quoted(row[-1])[0]
        scripts = re.findall(r"examples/\S*/confirm_\w+\.\w+", report.read_text())
        assert scripts, report
        assert (ROOT / scripts[0]).parent == report.parent
        assert not [name for name in scripts if re.search("(from|import) kingslayer", (ROOT / name).read_text())]


def test_the_manual_has_the_causes_of_the_code():
    """verdicts.md has advice for some causes."""
    assert {quoted(row[0])[0] for row in table("guides/verdicts.md", "I got ERROR or UNKNOWN")} < {*Cause}


def defaults_of(struct: type[msgspec.Struct]) -> dict[str, object]:
    """Return the default of each field."""
    return {each.name: each.default for each in msgspec.structs.fields(struct)}


@pytest.mark.parametrize(
    ("page", "heading", "column", "defaults"),
    [
        ("addons/maelstrom.md", "Flags", 1, defaults_of(Options)),
        ("reference/hunts.md", "The file", 2, defaults_of(NightFile)),
    ],
    ids=["maelstrom", "night"],
)
def test_a_table_of_settings_has_the_defaults_of_the_code(page, heading, column, defaults):
    """A default that is a number or a name stands in the row of its setting."""
    compared = 0
    for row in table(page, heading):
        for name in quoted(row[0]):
            default = defaults.get(name.lstrip("-").replace("-", "_"))
            if name == "--nodes" or isinstance(default, bool) or default in (None, "", msgspec.NODEFAULT):
                continue  # the page says these in words
            text = f"{default:g}" if isinstance(default, float) else str(default)
            assert text in re.findall(r"[\w.-]+", row[column]), name
            compared += 1
    assert compared >= 2


def test_pytest_in_a_described_example_tests_that_example():
    """Without a pytest.ini of its own, the one in examples/ applies, and pytest tests the system that it names."""
    folders = [file.parent for file in (ROOT / "examples").glob("*/kingslayer.toml")]
    assert folders
    assert [folder.name for folder in folders if not (folder / "pytest.ini").exists()] == []
