"""Whole runs that must come to a verdict, on slow machines too.

A run that proves nothing is done again in slower motion, and pytest's summary of warnings says so. A run with an
anomaly never is.
"""

from __future__ import annotations

import json
import subprocess
import sys
import warnings
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.errors import AnomalyFound, Inconclusive
from kingslayer.harness.run.store import RunFolder
from tests.integration.own_cache import environment

T = TypeVar("T")

COMMAND: Final = Path(sys.executable).with_name("kingslayer")
INCONCLUSIVE: Final = (3, 4)
"""Exit codes. A bug of the harness ends with 5."""

STRETCHES: Final = (1, 2, 4)
"""By so much the times of the first, second and third run are multiplied.

The time between faults grows with the run: more faults would leave no more time in which anything succeeds.
"""


class Judged(NamedTuple):
    """A run of the command, and what it printed with --json."""

    done: subprocess.CompletedProcess[str]
    summary: dict[str, Any]


def tell_of_repeat(why: object) -> None:
    """Put a line into pytest's summary. pyproject.toml exempts it from being an error."""
    warnings.warn(f"a run is repeated: {str(why)[-600:]}", stacklevel=1)


def conclusive(run: Callable[[int], T]) -> T:
    """Return the result of the first `run(stretch)` that does not raise Inconclusive."""
    for stretch in STRETCHES[:-1]:
        try:
            return run(stretch)
        except Inconclusive as error:
            tell_of_repeat(error)
    return run(STRETCHES[-1])


def found(run: Callable[[int], object]) -> str:
    """Return the message of the first `run(stretch)` that raises AnomalyFound. A short run may miss a bug."""

    def search(stretch: int) -> str:
        try:
            run(stretch)
        except AnomalyFound as error:
            return str(error)
        raise Inconclusive("the bug did not show")

    return conclusive(search)


def judged(
    folder: Path,
    *words: str,
    limit_s: float,
    interval_s: float | None = None,
    verdicts: Collection[str] = ("valid",),
    ok: int = 0,
    shows: Callable[[dict[str, Any]], object] = lambda summary: True,
) -> Judged:
    """Run the command in a folder until it shows enough; what it leaves on disk would be below that folder.

    Args:
        words: after `kingslayer run`. The first one is the system.
        limit_s, interval_s: of the first run.
        verdicts: that it may end with.
        ok: operations of a valid run that succeed at least.
        shows: says whether a valid run has what comes only by chance, or only with enough time.
    """

    def run(stretch: int) -> Judged:
        times = ["--time-limit", f"{limit_s * stretch:g}"]
        times += ["--interval", f"{interval_s * stretch:g}"] if interval_s else []
        argv = [str(COMMAND), "run", *words, *times, "--json"]
        done = subprocess.run(argv, cwd=folder, env=environment(folder, words[0]), capture_output=True, text=True)
        summary = json.loads(done.stdout or "{}")
        if done.returncode in INCONCLUSIVE:
            raise Inconclusive(summary.get("error") or summary.get("reasons") or done.stderr)
        if done.returncode:
            assert (done.returncode, "invalid" in verdicts) == (1, True), done.stderr + done.stdout
        elif "valid" not in verdicts or summary["ops"]["ok"] < ok or not shows(summary):
            raise Inconclusive(f"it is valid, and shows too little: {summary['ops']}, {summary['reasons']}")
        return Judged(done, summary)

    return conclusive(run)


def under(*kinds: str) -> Callable[[dict[str, Any]], bool]:
    """Return a `shows` for runs with these kinds of faults. If earlier faults were slow, the last ones are left out."""
    return lambda summary: {fault["kind"] for fault in summary["faults"] if fault["verified"]} == {*kinds}


def verified(count: int) -> Callable[[dict[str, Any]], bool]:
    """Return a `shows` for runs with so many faults, all of them verified."""
    return lambda summary: [fault["verified"] for fault in summary["faults"]] == [True] * count


def scheduled(folder: Path, *steps: dict[str, object]) -> tuple[str, str]:
    """Write a schedule, and return the option that replays it."""
    path = folder / "faults.json"
    path.write_text(json.dumps({"steps": [{"fault": number} | step for number, step in enumerate(steps)]}))
    return "--schedule", str(path)


def latest(folder: Path) -> RunFolder:
    """Return the newest run in a folder's store."""
    return RunFolder(folder / "store/latest")
