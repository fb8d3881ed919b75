"""Connects pytest's items to the tests of the suite's plan."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from kingslayer.harness.session.session import Session
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.migrations.old_regressions import is_old_regression
from kingslayer.migrations.records import upgraded_backend
from kingslayer.workloads import suite

PLANNED: Final[pytest.StashKey[SuiteTest]] = pytest.StashKey()
"""The key under which an item of the suite has its entry in the plan."""
WHY: Final[pytest.StashKey[str]] = pytest.StashKey()
"""The key under which a test that is left out has the reason. With an empty one, the results do not list it."""
IS_EXTRA: Final[pytest.StashKey[bool]] = pytest.StashKey()
"""Marks the tests that a budget adds to the short suite."""
SESSION: Final[pytest.StashKey[Session]] = pytest.StashKey()
"""The key under which pytest's config has the session, with `--cluster`."""


def is_shipped(item: pytest.Item | pytest.Collector) -> bool:
    """Return whether a test or collector belongs to the built-in suite."""
    return is_suite(item.path)


def is_suite(path: Path) -> bool:
    """Return whether this path is the test file of the built-in suite."""
    return path.name == "suite.py" and path.resolve() == Path(suite.__file__).resolve()


def is_case(item: pytest.Item) -> bool:
    """Return whether an item is a test of the plan."""
    return PLANNED in item.stash


def module_docstring(item: pytest.Item) -> str:
    """Return the docstring of a test's module; "" if it has none."""
    return (item.module.__doc__ or "") if isinstance(item, pytest.Function) else ""


def backend_asked_by(item: pytest.Item, name: str) -> str:
    """Return the backend that a test means by a name. A test that `shrink` has written is stored data."""
    return upgraded_backend(name) if is_old_regression(module_docstring(item)) else name


def as_parameters(test: SuiteTest) -> Any:
    """Return the `pytest.param` of a test."""
    marks = [pytest.mark.skip(test.why_unfit)] if test.why_unfit else []
    return pytest.param(test.workload, test.faults, id=test.name, marks=marks)


def attach(item: pytest.Item, tests: Sequence[SuiteTest]) -> None:
    """Give an item of the suite the test from whose parameters it was made."""
    if not (isinstance(item, pytest.Function) and hasattr(item, "callspec")):
        return
    params = item.callspec.params
    made_from = (item.originalname, params["each_workload"], params.get("each_scenario") or params["each_nemesis"])
    for test in tests:
        if (test.function.value, test.workload, test.faults) == made_from:
            item.stash[PLANNED] = test
            return


def entry_of(item: pytest.Item) -> SuiteTest:
    """Return an item's test under the item's own name. A project's parametrized fixture makes several of one test."""
    assert isinstance(item, pytest.Function)
    return item.stash[PLANNED]._replace(name=item.callspec.id)
