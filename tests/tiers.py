"""Which tests belong to which command. CONTRIBUTING.md describes the tiers.

`make test` runs the tests without a mark, `make test-all` also those with `slow`, and `make soak` those with `soak`.
The files of the gate that start real nodes have the mark `real`, so that only three of their tests run at a time.
`pytest --costs 20` shows which files should be slow.
"""

from __future__ import annotations

import functools
import re
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from tests.seeds import GATE_SEEDS
from tests.series import EVERY_NTH

_PYTESTMARK = re.compile(r"^pytestmark = (\[\n.*?^\]|[^\n]*)", re.MULTILINE | re.DOTALL)
_CASES_SEEN = pytest.StashKey[Counter[str]]()


@functools.cache
def marks_of(path: Path) -> frozenset[str]:
    """Return the marks that a file gives all of its tests, without importing it."""
    statement = _PYTESTMARK.search(path.read_text(encoding="utf-8"))
    return frozenset(re.findall(r"pytest\.mark\.(\w+)", statement[1]) if statement else ())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each part of the gate the import of the files whose tests it would all deselect."""
    if config.getoption("soak") or not collection_path.match("test_*.py"):
        return None
    marks = marks_of(collection_path)
    expression = config.getoption("markexpr")
    conditions = [] if re.search(r"\bor\b|\(", expression) else expression.split(" and ")

    is_excluded = "soak" in marks or any(f"not {mark}" in conditions for mark in marks)
    lacks_real_nodes = "real" in conditions and "real" not in marks
    return True if is_excluded or lacks_real_nodes else None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Leave a test's further seeds and most cases of a long series to the soak.

    Raises:
        pytest.UsageError: only the test has the mark `real`. One part would skip its file, and the other the test.
    """
    if item.get_closest_marker("real") and "real" not in marks_of(item.path):
        raise pytest.UsageError(f"{item.nodeid}: the mark `real` must be in the line `pytestmark = …` of its file")

    for values in ([*each.args[1]] for each in item.iter_markers("parametrize") if each.args[0] == "seed"):
        if item.callspec.params["seed"] in values[min(GATE_SEEDS, (len(values) + 1) // 2) :]:
            item.add_marker("soak")

    # Only collected cases are counted, so a case that the command line names by its id runs.
    series = f"{item.path.name}::{getattr(item, 'originalname', '')}"
    if series in EVERY_NTH and not item.get_closest_marker("soak"):
        seen = item.config.stash.setdefault(_CASES_SEEN, Counter())
        if seen[series] % EVERY_NTH[series] or item.config.getoption("soak"):
            item.add_marker("soak")
        seen[series] += 1


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the tests of the other tier. Those of Hypothesis belong to both, with more examples in the soak."""
    chosen, others = [], []
    for item in items:
        soaks = item.get_closest_marker("soak") is not None
        draws = is_hypothesis_test(getattr(item, "obj", None)) or hasattr(getattr(item, "module", None), "seed_count")
        wanted = soaks or draws if config.getoption("soak") else not soaks
        (chosen if wanted else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = chosen
