"""Times `kingslayer check` and another checker's command on the same files, in turns, as whole processes."""

from __future__ import annotations

import os
import shlex
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Timer
from typing import Final, NamedTuple

FILE: Final = "{}"
"""In a command, stands for the path of the history."""
COMMAND: Final = str(Path(sys.executable).with_name("kingslayer"))
SAID_CHARS: Final = 50


class Timed(NamedTuple):
    """One call of a checker. `code` is None if it was stopped at the limit; `said` is its last line of output."""

    seconds: float
    code: int | None
    said: str


def timed(command: Sequence[str], file: Path, limit_s: float) -> Timed:
    """Run a command on a file. At the limit, kill it and the processes that it started."""
    argv = [word.replace(FILE, str(file)) for word in command]
    with tempfile.TemporaryFile() as output:
        start = time.perf_counter()
        child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)  # noqa: S603
        limit = Timer(limit_s, _kill, [child.pid])  # a wait with a timeout polls, which adds up to 50 ms
        limit.start()
        try:
            code = child.wait()
            seconds = time.perf_counter() - start
        finally:
            limit.cancel()
            _kill(child.pid)
        output.seek(0)
        said = output.read().decode(errors="replace").strip().rpartition("\n")[2]
    return Timed(seconds, None if seconds >= limit_s else code, " ".join(said.split())[-SAID_CHARS:])


def _kill(group: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


def cell(calls: Sequence[Timed], limit_s: float) -> str:
    """Return the median time and the exit codes."""
    if calls[-1].code is None:
        return f"over {limit_s:g} s"
    codes = ", ".join(sorted({str(call.code) for call in calls}))
    return f"{statistics.median(call.seconds for call in calls):.3f} s (exit {codes})"


def ratio(ours: Sequence[Timed], theirs: Sequence[Timed]) -> str:
    """Return the median of the peer's time divided by ours in each turn; a bound if one of them was stopped."""
    if None not in (ours[-1].code, theirs[-1].code):
        return f"{statistics.median(b.seconds / a.seconds for a, b in zip(ours, theirs, strict=True)):.3g}"
    if ours[-1].code == theirs[-1].code:
        return ""
    return f"{'over' if theirs[-1].code is None else 'under'} {theirs[-1].seconds / ours[-1].seconds:.3g}"


def compare(peer: str, files: Iterable[Path], options: Sequence[str], rounds: int, limit_s: float) -> None:
    """Print a table with a row for each file.

    Checkers tell their verdicts in different ways. So the table shows the exit codes and the peer's last line, and its
    reader must see that both came to the same verdict.

    Args:
        peer: its command, split as a shell would. The file's path replaces FILE, or else comes last.
        options: the options of `kingslayer check`.
        rounds: calls of each checker for each file. After a call that reaches the limit, there are no more.
    """
    theirs = shlex.split(peer) + ([] if FILE in peer else [FILE])
    commands = ([COMMAND, "check", FILE, *options], theirs)
    print(f"peer: {peer}\n\n| history | kingslayer | peer | peer / kingslayer | the peer's last line |\n{'|---' * 5}|")
    for file in files:
        calls: tuple[list[Timed], list[Timed]] = ([], [])
        for turn in range(rounds):
            for side in (0, 1) if turn % 2 else (1, 0):  # neither is always the one that finds the file in the cache
                calls[side].append(timed(commands[side], file, limit_s))
            if any(call[-1].code is None for call in calls):
                break
        cells = [file.name, *(cell(call, limit_s) for call in calls), ratio(*calls), calls[1][-1].said]
        print(f"| {' | '.join(cells)} |", flush=True)
