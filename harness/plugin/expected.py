"""The mark `expect_anomaly`, with which a test names an anomaly that does not fail it."""

from __future__ import annotations

import json
from typing import Final

import msgspec
import pytest

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.known import ANY_VERSION, Known
from kingslayer.harness.plugin.options import EXPECT_ANOMALY
from kingslayer.history.kinds import about

_OF_CRASH: Final = ("cause", "trace", "position", "last_lines", "place")
_HINT: Final = "copy the line that the test prints when it fails without this mark"


class _Arguments(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The arguments of the mark. Those of a crash are as in Bug."""

    kind: str
    reason: str = ""
    cause: str = ""
    trace: tuple[str, ...] = ()
    position: str = ""
    last_lines: tuple[str, ...] = ()
    place: str = ""


def marks_of(item: pytest.Item, system: str) -> list[Known]:
    """Return the anomalies that a test expects of a system.

    Raises:
        UsageError: a mark has a wrong argument.
    """
    file = item.nodeid.partition("::")[0]
    return [_known(mark, system, file) for mark in item.iter_markers(EXPECT_ANOMALY)]


def is_expected(item: pytest.Item, anomaly: AnomalyTraits) -> bool:
    """Return whether a mark of a test covers an anomaly that belongs to no run. Raises as `marks_of` does."""
    bugs = [mark.bug for mark in marks_of(item, system="") if mark.bug]
    return any(bug.explains(anomaly) and not bug.is_too_wide_for(anomaly) for bug in bugs)


def _known(mark: pytest.Mark, system: str, file: str) -> Known:
    __tracebackhide__ = True
    if len(mark.args) > 1:
        raise UsageError(f"the mark {EXPECT_ANOMALY} takes one kind", "repeat the mark for each further kind")
    try:
        arguments = msgspec.convert(dict(zip(["kind"], mark.args, strict=False)) | dict(mark.kwargs), _Arguments)
    except msgspec.ValidationError as error:
        raise UsageError(f"the mark {EXPECT_ANOMALY} is wrong: {error}", _HINT) from None

    bug = Bug(kinds=(arguments.kind,), **{name: getattr(arguments, name) for name in _OF_CRASH})
    return Known(system, ANY_VERSION, arguments.kind, arguments.reason, bug=bug, source=file)


def advice_for(anomalies: list[AnomalyTraits]) -> list[str]:
    """Return the lines of a failure that show the marks for these anomalies. pytest's xfail covers a test's own."""
    marks = dict.fromkeys(_mark_for(anomaly) for anomaly in anomalies if not about(anomaly.kind).is_of_test)
    return ["if you expect this, mark the test:", *(f"  {mark}" for mark in marks)] if marks else []


def _mark_for(anomaly: AnomalyTraits) -> str:
    """Return the decorator that covers an anomaly. Strings and lists of strings are the same in JSON and Python."""
    arguments = [json.dumps(anomaly.kind, ensure_ascii=False)]
    bug = Bug.of(anomaly)
    for name in _OF_CRASH:
        if value := getattr(bug, name):
            arguments.append(f"{name}={json.dumps(value, ensure_ascii=False)}")
    return f"@pytest.mark.{EXPECT_ANOMALY}({', '.join(arguments)})"
