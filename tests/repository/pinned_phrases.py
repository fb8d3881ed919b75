"""Find the tests that pin the product's wording. `python -m tests.repository.pinned_phrases` lists and counts them.

A string pins wording if it has six words or more, stands in an assertion, a `match` or a parameter, and shares three
words in a row with a string of the product. The last condition leaves out the tests' own input data.
"""

from __future__ import annotations

import ast
import functools
import re
from collections.abc import Iterator
from pathlib import Path

from tests.source import ROOT, parsed, product_files, python_files

PHRASE_WORDS = 6
SHARED_WORDS = 3
WORD = re.compile(r"(?<![^\s^(|*])[A-Za-z][a-z']*(?=[,.:;?$)|\\]*(?:\s|\*|$))")
FUNCTION = (ast.FunctionDef, ast.AsyncFunctionDef)


def strings(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the line and the text of each string below a node, except docstrings. A field of an f-string is `{}`."""
    if isinstance(node, ast.JoinedStr):
        yield node.lineno, "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value
    if not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            if not (isinstance(node, ast.JoinedStr) and isinstance(child, ast.Constant)):
                yield from strings(child)


def runs_of_words(text: str) -> set[tuple[str, ...]]:
    """Return each run of `SHARED_WORDS` words in a text."""
    words = WORD.findall(text)
    return set(zip(*(words[start:] for start in range(SHARED_WORDS)), strict=False))


@functools.cache
def strings_of_the_product() -> tuple[str, ...]:
    """Return the product's strings. The syntax trees are not kept: they would slow each later garbage collection."""
    trees = (ast.parse((ROOT / path).read_text()) for path in product_files())
    return tuple(text for tree in trees for _, text in strings(tree))


@functools.cache
def _runs_of_the_product() -> set[tuple[str, ...]]:
    return {run for text in strings_of_the_product() for run in runs_of_words(text)}


def is_phrase(text: str) -> bool:
    """Return whether a string is a long piece of the product's wording."""
    return len(WORD.findall(text)) >= PHRASE_WORDS and not runs_of_words(text).isdisjoint(_runs_of_the_product())


def _without_input(cases: ast.AST, tables: dict[str, ast.AST]) -> Iterator[ast.AST]:
    """Yield the cells of a table of cases, except the first cell or the key of each row, which is its input or name."""
    cases = tables.get(ast.unparse(cases), cases)
    if isinstance(cases, ast.Dict):
        yield from cases.values
    elif isinstance(cases, ast.List | ast.Tuple):
        for row in cases.elts:
            if isinstance(row, ast.Starred):
                yield from _without_input(row.value, tables)
            else:
                yield from row.elts[1:] if isinstance(row, ast.Tuple) else [row]
    else:
        yield cases


def _expectations(function: ast.FunctionDef | ast.AsyncFunctionDef, tables: dict[str, ast.AST]) -> Iterator[ast.AST]:
    """Yield a function's assertions, `match` arguments, facts, parameters, and the cases that it loops over."""
    for node in ast.walk(function):
        called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
        if isinstance(node, ast.Assert):
            yield node.test
        elif isinstance(node, ast.keyword) and node.arg == "match":
            yield node.value
        elif called in ("wording", "wording.raises"):
            yield from node.args[1:]
        elif called.endswith(".fnmatch_lines"):
            yield from node.args
        elif isinstance(node, ast.For):
            yield from _without_input(node.iter, tables)
        elif called.endswith(".parametrize"):
            yield from _without_input(node.args[1], tables)


def pinned_in(tree: ast.Module) -> dict[str, list[tuple[int, str]]]:
    """Return the functions of a file that pin wording, with the line and the text of each phrase."""
    tables = {ast.unparse(node.targets[0]): node.value for node in tree.body if isinstance(node, ast.Assign)}
    tables |= {
        ast.unparse(node.target): node.value for node in tree.body if isinstance(node, ast.AnnAssign) and node.value
    }
    found = {
        node.name: [each for place in _expectations(node, tables) for each in strings(place) if is_phrase(each[1])]
        for node in ast.walk(tree)
        if isinstance(node, FUNCTION)
    }
    return {name: phrases for name, phrases in found.items() if phrases}


def pinned() -> dict[str, list[tuple[int, str]]]:
    """Return the pinned phrases of all tests, by "file::test". tests/released stays as it is."""
    return {
        f"{path}::{name}": phrases
        for path in python_files()
        if path.is_relative_to("tests") and path.name.startswith("test_") and Path("tests/released") not in path.parents
        for name, phrases in pinned_in(parsed(path)).items()
    }


if __name__ == "__main__":
    for test, phrases in pinned().items():
        print(test, *(f"    {line}: {text!r}" for line, text in phrases), sep="\n")
    print(len(pinned()), "tests pin a phrase")
