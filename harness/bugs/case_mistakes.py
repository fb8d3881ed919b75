"""Finds the wrong names in a case's file, and says on which line each mistake is."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.checkers.leases.holds import ELECTIONS, LOCKS
from kingslayer.checkers.tasks.operations import FS as TASKS
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.published import published
from kingslayer.history.kinds import kinds, plain_name
from kingslayer.history.scripts import Lines, ScriptMistake
from kingslayer.history.timeline import FAILOVER, RESTART
from kingslayer.history.verdict import LATE
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.families import OWN_HINT
from kingslayer.options.limits import cut
from kingslayer.primitives.catalog import functions_of
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.registry import OWN, promise_table
from kingslayer.text.text_files import read_text

OTHER: Final = "other."
"""Begins the name of a promise that the table lacks, such as that of a user's own checker."""
_REQUESTS: Final = sorted({*LOCKS, *ELECTIONS, *TASKS, *functions_of("leases")})


def check_keys(path: Path, table: object, valid: Collection[str]) -> None:
    """Raise UsageError with its line if a table of a case has an unknown key."""
    for key in table if isinstance(table, dict) else ():
        if key not in valid:
            raise UsageError(
                f"{path}:{line_number(path, key)}: unknown key {cut(key)!r}", f"choose from {', '.join(valid)}"
            )


def check_names(path: Path, bug: Bug) -> None:
    """Raise UsageError for an unknown name in [bug]. No anomaly could match it, so the bug would seem fixed."""
    table_promises = [name for name in bug.promises if not name.startswith(OTHER)]
    _check(path, "promises", table_promises, [row.name for row in promise_table()])
    _check(path, "faults", bug.faults, FAMILIES)
    _check(path, "requests", bug.requests, [*_REQUESTS, *(LATE + name for name in _REQUESTS)])
    if bug.under:
        _check(path, "under", [bug.under], [RESTART, FAILOVER, *FAMILIES])
    if bug.published:
        _check(path, "published", [bug.published], [entry.name for entry in published() if entry.name])
    if any(map(_has_own_kinds, bug.promises)):
        return

    # Some checkers name the promise of their anomaly, so its row need not list the kind.
    unknown = [kind for kind in bug.kinds if plain_name(kind) not in kinds()]
    kinds_of_promises = [kind for row in promise_table() if row.name in table_promises for kind in row.broken_by]
    _check(path, "kinds", unknown, kinds_of_promises or kinds())


def _has_own_kinds(promise: str) -> bool:
    """Return whether a user's checker judges a promise. It may give its anomalies any kind."""
    primitive = OWN.get(promise.partition(".")[0])
    return promise.startswith(OTHER) or isinstance(primitive, ClassPrimitive)


@contextmanager
def located(path: Path, lines: Lines) -> Iterator[None]:
    """Put the file and the line before each mistake in a case's script."""
    try:
        yield
    except ScriptMistake as mistake:
        number = line_number(path, "script", lines[: mistake.position + 1])
        raise ScriptMistake(f"{path}:{number}: {mistake.message}", mistake.hint) from None


def line_number(path: Path, key: str, phrases: Sequence[str] = ()) -> int:
    """Return the line of a TOML key, or of the last of some phrases that follow the key in this order."""
    text = re.sub("#.*", "", read_text(path, ""))  # without comments
    patterns = [
        rf"""\b{re.escape(key)}["']?\s*=""",
        *(r"\s+".join(map(re.escape, phrase.split())) for phrase in phrases),
    ]
    offset = 0
    for pattern in patterns:
        if match := re.compile(pattern).search(text, offset):
            offset = match.end()
    return text.count("\n", 0, offset) + 1


def _check(path: Path, key: str, names: Sequence[str], valid: Collection[str]) -> None:
    """Raise UsageError, with the line number, for the first name under `key` that is not valid."""
    for name in names:
        if name not in valid:
            what = f"{path}:{line_number(path, key, [name])}: unknown name {name!r} in `{key}`"
            hint = f"choose from {', '.join(dict.fromkeys(valid))}"
            raise UsageError(what, f"{hint}; {OWN_HINT}" if key == "faults" else hint)
