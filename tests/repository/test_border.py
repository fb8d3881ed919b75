"""The core reaches add-ons only by typed names, and works without them. test_layers.py checks its imports."""

from __future__ import annotations

import ast
import importlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.source import KERNEL, ROOT, module_name, parsed, product_files

MAY_NAME_ADDONS = ("kingslayer.addons", "kingslayer.border", "kingslayer.team")
COMMAND = ("-c", "from kingslayer.harness.cli.main import main; main()")
SESSION = (
    "-m",
    "pytest",
    "--cluster=3",
    "--cluster-system=memory",
    "--cluster-time-limit=1",
    "-k",
    "register",
)
CAMPAIGN = (*COMMAND, "campaign", "memory", "--workload=lock", "--nemesis=kill", "--time-limit=5")
BUGGY_RUN = (
    "run", "memory", "--nodes=3", "--workload=register", "--nemesis=partition",
    "--option=bug=stale-reads", "--time-limit=10", "--rate=100", "--seed=1",
)  # fmt: skip
NOTE_IMPORTS = """
import sys

def note(event, arguments):
    if event == "exec" and "/kingslayer/" in (source := getattr(arguments[0], "co_filename", "")):
        with open({file!r}, "a") as file:
            print(source.rpartition("/kingslayer/")[2], file=file)

sys.addaudithook(note)
"""


def is_table(node: ast.AST) -> bool:
    """Return whether a statement is `NAME: Final = ByName[...](...)`."""
    return isinstance(node, ast.AnnAssign) and bool(node.value) and ast.unparse(node.value).startswith("ByName[")


def tables() -> Iterator[tuple[str, str]]:
    """Yield the module and the variable of each ByName."""
    for path in product_files():
        yield from ((module_name(path), ast.unparse(node.target)) for node in parsed(path).body if is_table(node))


def python(*argv: str, cwd: Path, path: Path) -> subprocess.CompletedProcess[str]:
    """Run Python with a folder first in its module path, and with its errors in `stdout`."""
    return subprocess.run(
        [sys.executable, *argv],
        cwd=cwd,
        env=os.environ | {"PYTHONPATH": str(path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@pytest.fixture(scope="module")
def core(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a copy of the package that has no addons/."""
    folder = tmp_path_factory.mktemp("core")
    shutil.copytree(ROOT / KERNEL, folder / "kingslayer", ignore=shutil.ignore_patterns("addons"))
    return folder


def test_the_core_names_addons_only_in_tables() -> None:
    """No string outside a ByName names an add-on's module, so nothing imports one behind the border's back."""
    naming = {
        f"{path}:{node.lineno}"
        for path in product_files()
        if not module_name(path).startswith(MAY_NAME_ADDONS)
        for statement in parsed(path).body
        if not is_table(statement)
        for node in ast.walk(statement)
        if isinstance(node, ast.Constant) and "kingslayer.addons" in str(node.value)
    }
    assert naming == set()


def test_each_named_thing_has_the_type_of_its_table(tmp_path: Path) -> None:
    """mypy cannot follow a name in a string, so it gets a program that assigns each thing to its table."""
    lines = []
    for number, (module, variable) in enumerate(tables()):
        table = getattr(importlib.import_module(module), variable)
        assert all(table.values())
        lines += [f"import {module}", f"table_{number} = dict({module}.{variable})"]
        for home in table.homes.values():
            lines += [f"import {home.partition(':')[0]}", f"table_{number}[''] = {home.replace(':', '.')}"]
    assert lines

    (tmp_path / "named.py").write_text("\n".join(lines))
    done = python("-m", "mypy", str(tmp_path / "named.py"), cwd=ROOT, path=ROOT / "src")
    assert done.returncode == 0, done.stdout


def test_mypy_follows_the_names_of_teams(tmp_path: Path) -> None:
    """A wrong use of `kingslayer.team` is an error of types."""
    (tmp_path / "agent.py").write_text("from kingslayer.team import connect\n\nconnect(no_such_argument=1)\n")
    done = python("-m", "mypy", str(tmp_path / "agent.py"), cwd=ROOT, path=ROOT / "src")
    assert 'Unexpected keyword argument "no_such_argument"' in done.stdout


def test_a_session_imports_no_addon(tmp_path: Path) -> None:
    """Neither pytest nor the processes of its runs load an add-on."""
    imported = tmp_path / "imported.txt"
    (tmp_path / "sitecustomize.py").write_text(NOTE_IMPORTS.format(file=str(imported)))
    for argv in (SESSION, CAMPAIGN):  # a session does simulated runs in its own process, and a campaign does not
        done = python(*argv, cwd=tmp_path, path=tmp_path)
        assert done.returncode == 0, done.stdout

    modules = imported.read_text().split()
    assert modules.count("harness/run/runner.py") > 2, "the runs' processes take notes, too"
    assert [name for name in modules if name.startswith("addons/")] == []


def test_the_core_finds_and_shrinks_a_bug_alone(core: Path, tmp_path: Path) -> None:
    """Without addons/, a run finds a bug, `report` shows it, and `shrink` writes its case."""
    found = python(*COMMAND, *BUGGY_RUN, cwd=tmp_path, path=core)
    assert found.returncode == 1, found.stdout
    assert python(*COMMAND, "report", "store/latest", cwd=tmp_path, path=core).returncode == 0

    shrunk = python(*COMMAND, "shrink", "store/latest", "--for=20s", cwd=tmp_path, path=core)
    assert [*tmp_path.rglob("*.case.toml")], shrunk.stdout


def test_the_help_lists_no_missing_command(core: Path, tmp_path: Path) -> None:
    """Without addons/, the help has only the commands of the core."""
    done = python(*COMMAND, "--help", cwd=tmp_path, path=core)
    assert done.returncode == 0, done.stdout
    assert "shrink" in done.stdout
    assert "maelstrom" not in done.stdout


@pytest.mark.parametrize(
    ("argv", "addon"),
    [
        ((*COMMAND, "team", "status"), "team"),
        ((*COMMAND, "check", "history.edn"), "histories"),
        ((*COMMAND, "run", "etcd", "--hosts=a,b,c"), "ssh"),
        ((*COMMAND, "campaign", "memory", "--scheduler=tcp://127.0.0.1:1"), "dask"),
        (("-c", "from kingslayer import Workers"), "libraries"),
        (("-c", "from kingslayer.team import connect"), "team"),
    ],
)
def test_a_missing_addon_is_named(argv: tuple[str, ...], addon: str, core: Path, tmp_path: Path) -> None:
    """Asking for a missing add-on gives an error that names it."""
    done = python(*argv, cwd=tmp_path, path=core)
    assert done.returncode
    assert f"the add-on `{addon}`" in done.stdout
