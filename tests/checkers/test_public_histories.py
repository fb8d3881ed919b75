"""Recorded histories of real systems get the verdict that their source gives.

They have their own licences, and are not part of the project. Without them the test is skipped. They are test data of
Knossos (https://github.com/jepsen-io/knossos), Porcupine (https://github.com/anishathalye/porcupine) and elle-cli
(https://github.com/ligurio/elle-cli).

Set KINGSLAYER_PUBLIC_HISTORIES to a folder with one folder for each source; Porcupine's logs of Jepsen go into
porcupine/jepsen. In each, a file expected.json gives the verdicts of that project's own tests:

    {"files": {"cas-register/bad/cas-failure.edn": {"model": "cas-register", "expected": false}}}
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest

from kingslayer.addons.histories.check import check
from kingslayer.api.errors import HistoryError

_NAMED = os.environ.get("KINGSLAYER_PUBLIC_HISTORIES")
_FOLDER = Path(_NAMED or Path(__file__).parents[4] / "shared/data/histories")
_LIMIT_S = 60.0


def _entries() -> list[Any]:
    return [
        pytest.param(file.parent / name, entry["model"].split()[0], entry["expected"], id=f"{file.parent.name}/{name}")
        for file in sorted(_FOLDER.glob("*/expected.json"))
        for name, entry in json.loads(file.read_text())["files"].items()
    ]


_WITHOUT_EVIDENCE = {"mongodb-v0-ack-rollback-10.edn", "mongodb-v0-ack-rollback-11.edn", "counter.edn"}
"""No operation succeeded, or nobody read a value. Their sources call them valid; here they are unknown."""

_WRONGLY_PASSED = {"rw-register.json"}
"""A transaction reads a value that nobody wrote. elle-cli calls the file valid."""

_WITHOUT_CLIENTS = {"mongodb-v0-ack-rollback-.edn"}
"""The file has events of the nemesis alone."""

_ABSENT = pytest.param(None, "", None, marks=pytest.mark.skip("no public histories: see this file's docstring"))
_ENTRIES = _entries() or [_ABSENT]
assert not _NAMED or _ENTRIES != [_ABSENT], f"KINGSLAYER_PUBLIC_HISTORIES: {_FOLDER} has no */expected.json"


@pytest.mark.parametrize(("path", "model", "expected"), _ENTRIES)
def test_a_public_history_gets_its_verdict(path: Path, model: str, expected: bool | None) -> None:
    """The format is detected, and the verdict is that of the source."""
    warnings: list[str] = []
    if expected is None or path.name in _WITHOUT_CLIENTS:  # the cluster never started
        with pytest.raises(HistoryError, match=r"no .*(event|operation)"):
            check(path, model, _LIMIT_S, warnings.append)
    else:
        form = "porcupine-log" if path.match("porcupine/jepsen/*") else "auto"
        summary, _ = check(path, model, _LIMIT_S, warnings.append, form)
        expected = expected and path.name not in _WRONGLY_PASSED
        right = "unknown" if path.name in _WITHOUT_EVIDENCE else "valid" if expected else "invalid"
        assert (summary.verdict, warnings) == (right, [])
