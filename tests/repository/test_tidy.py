"""The files are documented, and name no particular machine."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.repository.pinned_phrases import pinned
from tests.series import EVERY_NTH
from tests.source import ROOT, module_name, parsed, product_files, python_files

FUNCTION = (ast.FunctionDef, ast.AsyncFunctionDef)
CHECKER_SECTIONS = ("Detects", "Cannot detect", "Cost", "Why it is sound")
MACHINE_PATH = re.compile(r"(^|[\s\"'`(=:])/(work|farm|root|home)/")
LATER = re.compile(r"\b(TO" r"DO|FIX" r"ME|X" r"XX)\b")
RELEASE = re.compile(r"(?<![\w.])0\.[1-9]\d?\.0(?!\.?\d)|\b(?i:releases?|kingslayer|team)\s+0\.[1-9]")
TEXT = {".py", ".md", ".toml", ".html", ".css", ".js", ".ini", ".yml", ""}


def functions(path: Path) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    """Yield every function of a file, nested ones too."""
    return (node for node in ast.walk(parsed(path)) if isinstance(node, FUNCTION))


def own_test_files() -> list[Path]:
    """Return the files of tests, without those that a release has stored. These stay as they are."""
    stored = re.compile(r"tests/released/[^/]+/")
    return [path for path in python_files() if path.name.startswith("test_") and not stored.match(str(path))]


def test_everything_public_says_what_it_is() -> None:
    """Public modules, classes and functions of the packages have docstrings; a method of a protocol's name may not."""
    silent = []
    for path in product_files():
        tree = parsed(path)
        if not ast.get_docstring(tree):
            silent.append(str(path))
        for node in tree.body:
            if isinstance(node, (*FUNCTION, ast.ClassDef)) and not node.name.startswith("_"):
                silent += [] if ast.get_docstring(node) else [f"{path}:{node.name}"]
    assert silent == []


def test_checkers_say_what_they_can() -> None:
    """Each checker's docstring has its four sections."""
    lacking = {}
    for name in (module_name(path) for path in product_files() if path.parts[0] == "checkers"):
        for each in vars(importlib.import_module(name)).values():
            if not isinstance(each, type) or each.__module__ != name or inspect.isabstract(each):
                continue
            if hasattr(each, "check"):
                lacking[each.__name__] = [part for part in CHECKER_SECTIONS if part not in (each.__doc__ or "")]
    assert len(lacking) > 10
    assert [name for name, missing in lacking.items() if missing] == []


def test_tests_state_their_property() -> None:
    """A test has a docstring, unless its name is long enough to be a sentence."""
    silent = [
        f"{path}:{node.name}"
        for path in own_test_files()
        for node in functions(path)
        if node.name.startswith("test_") and node.name.count("_") < 3 and not ast.get_docstring(node)
    ]
    assert silent == []


def test_no_test_pins_a_phrase() -> None:
    """A long piece of a message belongs in a snapshot: use the fixture `wording`, or `gives` with key words."""
    assert pinned() == {}


@pytest.mark.parametrize("pattern", [MACHINE_PATH, LATER], ids=["machine path", "left for later"])
def test_nothing_of_one_machine_or_of_another_day(pattern: re.Pattern[str]) -> None:
    """No path of a developer's machine stands in the project, and nothing is left for later."""

    names = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    found = []
    for name in names:
        path = ROOT / name
        if path.suffix in TEXT and path.is_file() and path != Path(__file__):
            for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1):
                if pattern.search(line):
                    found.append(f"{name}:{number}: {line.strip()[:100]}")
    assert found == []


def test_only_migrations_name_a_release() -> None:
    """What an older release stored is upgraded when it is read. So no other code needs to know a release."""
    found = [
        f"{path}:{number}"
        for path in product_files()
        if "migrations" not in path.parts and path.name != "release.py"
        for number, line in enumerate((ROOT / path).read_text().splitlines(), 1)
        if RELEASE.search(line)
    ]
    assert found == []


def test_test_files_have_names_of_their_own() -> None:
    """pytest cannot collect two test files of one name without packages around them."""
    names = [path.name for path in own_test_files()]
    assert sorted(names) == sorted(set(names))


def test_each_sampled_series_exists_and_has_no_snapshots() -> None:
    """`make wording` would not update the snapshots of the cases that the gate leaves out."""
    paths = {path.name: path for path in own_test_files()}
    for series in EVERY_NTH:
        file, name = series.split("::")
        (test,) = (node for node in functions(paths[file]) if node.name == name)
        assert "wording" not in [argument.arg for argument in test.args.args], series


def test_tests_have_the_folders_of_the_source() -> None:
    """What a test needs, and its tier, are marks. Only the checks of releases and of the repository lie elsewhere."""
    folders = {path.parent.relative_to("tests") for path in own_test_files() if path.is_relative_to("tests")}
    others = {str(folder) for folder in folders if not (ROOT / "src/kingslayer" / folder).is_dir()}
    assert others == {"released", "repository"}
    assert Path() not in folders
