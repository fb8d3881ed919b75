"""The regression tests of examples/experiments stay short, and need only public names."""

import ast

import pytest

import kingslayer
from tests.source import ROOT
from tests.support.real.inner_pytest import run_pytest

FILES = sorted((ROOT / "examples/experiments").glob("*/test_*.py"))
LINES_MAX = 24

each_file = pytest.mark.parametrize("file", FILES, ids=lambda file: file.parent.name)


def nodes_of(file):
    return [*ast.walk(ast.parse(file.read_text()))]


def functions_that_test(file):
    return [node for node in nodes_of(file) if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")]


def test_the_readme_has_the_report_of_each_test():
    readme = (ROOT / "examples/experiments/README.md").read_text()
    docstrings = [ast.get_docstring(test) for file in FILES for test in functions_that_test(file)]
    reports = {docstring.split()[-1].rstrip(".") for docstring in docstrings}
    assert len(reports) == len(docstrings) >= 6
    assert [report for report in reports if f"({report})" not in readme] == []


@each_file
def test_each_test_is_short(file):
    lengths = {test.name: test.end_lineno - test.lineno + 1 for test in functions_that_test(file)}
    assert max(lengths.values()) <= LINES_MAX, lengths


@each_file
def test_only_public_names_are_used(file):
    nodes = nodes_of(file)
    modules = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    assert modules <= {"kingslayer", "pytest"}
    assert not any(isinstance(node, ast.ImportFrom) for node in nodes)

    attributes = [node for node in nodes if isinstance(node, ast.Attribute)]
    assert [node.attr for node in attributes if node.attr.startswith("_")] == []
    assert {node.attr for node in attributes if ast.unparse(node.value) == "kingslayer"} <= {*kingslayer.__all__}


@each_file
def test_pytest_collects_each_test(file):
    done = run_pytest(file.parent, "--collect-only", "-q", file.name)
    collected = [line.partition("::")[2] for line in done.stdout.splitlines() if "::" in line]
    assert collected == [test.name for test in functions_that_test(file)], done.stdout
