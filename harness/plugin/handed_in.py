"""The way from a test to the session's record: a test hands in its runs, and each of its reports carries them.

They travel as JSON, because pytest-xdist sends a report to its controller. JUnit's properties only show them.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer.harness.plugin.options import HANDED_IN
from kingslayer.harness.session.record import RecordedRun, RecordedTest
from kingslayer.harness.session.views.junit import PROPERTY_PREFIX, properties
from kingslayer.text.printable import visible

_ATTRIBUTE: Final = "kingslayer_test"
_NOTHING: Final = RecordedTest("", "not run")


def of_item(item: pytest.Item) -> RecordedTest:
    """Return what a test has handed in so far: its runs, its marks, and the result of its regression case."""
    return item.stash.get(HANDED_IN, _NOTHING)


def update(item: pytest.Item, **fields: Any) -> None:
    """Replace some of that."""
    item.stash[HANDED_IN] = replace(of_item(item), **fields)


def add_runs(item: pytest.Item, runs: Iterable[RecordedRun]) -> None:
    """Hand in further runs."""
    update(item, runs=(*of_item(item).runs, *runs))


def attach(item: pytest.Item, report: pytest.TestReport) -> None:
    """Let a report carry all that its test has handed in."""
    so_far = of_item(item)
    vars(report)[_ATTRIBUTE] = msgspec.json.encode(so_far).decode()
    if so_far.replayed:
        vars(report)["kingslayer_advice"] = visible(so_far.replayed.advice())
    others = [(name, value) for name, value in item.user_properties if not name.startswith(PROPERTY_PREFIX)]
    item.user_properties[:] = [*others, *(pair for run in so_far.runs for pair in properties(run))]
    report.user_properties = [*item.user_properties]


def of_report(report: pytest.TestReport) -> RecordedTest:
    """Return what a report carries."""
    return _decoded(getattr(report, _ATTRIBUTE)) if hasattr(report, _ATTRIBUTE) else _NOTHING


@lru_cache(maxsize=1)  # several hooks get the same report
def _decoded(text: str) -> RecordedTest:
    return msgspec.json.decode(text, type=RecordedTest)
