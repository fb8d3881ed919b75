"""Does an exact run again from its stored inputs, and compares the two histories."""

from __future__ import annotations

import hashlib
import math
import os
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, chdir, suppress
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

import msgspec

from kingslayer.api.errors import HarnessError, HistoryError, InternalError, UsageError
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.harness.cluster.judging.criteria import criteria
from kingslayer.harness.cluster.sandboxed import frozen
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run import stored_paths
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.observer import Observer, Result
from kingslayer.harness.run.runner import Subject
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.store import HISTORY, RunFolder
from kingslayer.harness.sandboxes.caller import SandboxedRun
from kingslayer.harness.sandboxes.exact import box, emulator, images, place, run_files
from kingslayer.harness.sandboxes.exact.place import EXACT, GuestProgram, Inputs
from kingslayer.harness.sandboxes.sandbox import SandboxJob
from kingslayer.history.op import END, RUN, Op
from kingslayer.migrations.format_version import decoded
from kingslayer.options.config import RunRecord
from kingslayer.options.limits import cut
from kingslayer.release import REPORT_IT

PARTS: Final = {
    "kernel": "the guest's kernel",
    "initramfs": "the guest's initramfs",
    "system": "the guest's Python or its libraries",
    "kingslayer": "kingslayer",
    "servers": "the server's binary",
    "files": "your files",
}
OF_RUN: Final = ("servers", "files")
"""The parts that a run does not share with all others."""


class StoredExactRun(NamedTuple):
    """An exact run in a folder."""

    folder: RunFolder
    record: RunRecord
    inputs: Inputs
    job: SandboxJob
    history: bytes


def read(path: Path) -> StoredExactRun:
    """Return the exact run in a folder.

    Raises:
        UsageError: it is not an exact run.
        HistoryError: its files are damaged.
    """
    folder = RunFolder(path.resolve())
    if not path.exists():
        raise UsageError(f"{path} does not exist", "give the folder of an exact run, or its export")
    if not path.is_dir() or (record := folder.record()) is None:
        raise UsageError(f"{path} is not the folder of a run", "give a folder such as store/latest")
    if not record.config.exact:
        hint = "search for its anomaly in an exact run with `kingslayer shrink RUN --exact`"
        raise UsageError(f"{path} is not an exact run (a run with --exact), so its history cannot be repeated", hint)
    try:
        with folder.open(EXACT) as file, folder.open(HISTORY) as history:
            inputs = decoded(file.read(), Inputs, path / EXACT)
            job = msgspec.json.decode(inputs.job, type=SandboxJob)
            for name in (job.folder, *job.server_files, *job.user_files):
                stored_paths.require_host_path(name)
            for name in filter(None, (job.config.system, job.config.binary)):
                stored_paths.require_host_path(os.path.abspath(os.path.join(job.folder, name)))
            return StoredExactRun(folder, record, inputs, job, history.read())
    except (OSError, ValueError, RecursionError) as error:
        raise HistoryError(f"{path} is damaged: {error}", "get an intact copy of the run") from None


def require_images(stored: StoredExactRun) -> None:
    """Make sure that the cache has the images of a run. Those that it lacks are built from the files of this host.

    Raises:
        UsageError: these files differ from those of the run.
    """
    job = stored.job
    # Build the images of the run's own files first, if this host has all those files.
    if _missing(stored, OF_RUN) and all(map(os.path.exists, (*job.server_files, *job.user_files))):
        with chdir(job.folder if os.path.isdir(job.folder) else "."):
            run_files.servers(job)
            run_files.files(job)

    # The images that all runs share take minutes to build, so build them only if nothing else is missing.
    if _missing(stored, PARTS) and not _missing(stored, OF_RUN):
        place.base()

    if missing := _missing(stored, OF_RUN) or _missing(stored, PARTS):
        raise UsageError(
            "the run's disk images are not in the cache, and cannot be rebuilt because these parts are missing or "
            f"have changed: {'; '.join(missing)}",
            "restore these parts as they were in the run, or get a file from `kingslayer export RUN --to exact` on a "
            "machine that still has the images",
        )


def _missing(stored: StoredExactRun, parts: Iterable[str]) -> list[str]:
    """Describe those of `parts` whose images are not in the cache."""
    return [PARTS[part] for part in parts if not images.cached(getattr(stored.inputs.parts, part))]


def changed(stored: StoredExactRun) -> list[str]:
    """Name the user's binary and files that have changed since the run. Those that this host lacks are left out."""
    job = stored.job
    names = []
    with suppress(OSError, HarnessError), chdir(job.folder):  # a host without them has nothing to compare
        if job.config.binary and sha256(Path(job.config.binary)) != stored.record.versions.get("binary"):
            names.append(job.config.binary)
        if job.user_files and all(map(os.path.exists, job.user_files)):
            have_files_changed = run_files.files(job) != stored.inputs.parts.files
            names += [f"your files in {job.folder}"] if have_files_changed else []
    return names


def replay(stored: StoredExactRun, store: Path, observer: Observer, until_s: float | None = None) -> tuple[Result, str]:
    """Do a run again, and return its result with a sentence about the comparison.

    Args:
        stored: the original.
        store: keeps the replay.
        observer: receives the progress, and the verdict.
        until_s: the time of the history at which the guest freezes, and hands out the state of the nodes.

    Raises:
        UsageError: the images are gone, or the run has no such time.
        InternalError: the histories differ.
    """
    original = recorded(stored.history)
    # Round the time to a tick of the guest. At least one tick must be left before the run's last event.
    until_s = until_s and round(until_s / box.TICK_S) * box.TICK_S
    if until_s is not None and until_s > (end_s := _last(original).time / 1e9) - box.TICK_S:
        hint = f"give at most {(end_s // box.TICK_S - 1) * box.TICK_S:.1f}"
        raise UsageError(f"--until {until_s:g} is too late: the run ends at {end_s:.2f} s", hint)

    require_images(stored)
    observer.phase(f"replaying {stored.record.name} in its own images: {stored.inputs.machine}")
    if edited := changed(stored):
        observer.warn(f"the replay uses the old state of {' and '.join(edited)}, so it does not test your changes")
    if (qemu := emulator.identity()) != stored.inputs.qemu:
        observer.warn(
            "the replay may differ, because the QEMU version differs: the run used "
            f"{stored.inputs.qemu}, and this is {qemu}"
        )

    sandbox = _Again(msgspec.structs.replace(stored.inputs, qemu=qemu), until_s)
    sandbox.enter()
    run = SandboxedRun(_Judged(stored.record), store, observer, Stop(), report=write_report)

    async def execute() -> Result:
        with interrupt.stopped_by_signals(run.stop, observer.warn, math.inf):
            return await run.execute_in(sandbox, stored.job)

    result = interrupt.run(execute())
    with result.folder.open(HISTORY) as file:
        replayed = file.read()
    # A replay that froze at `until_s` may count as interrupted too, but has stored the frozen state.
    if result.summary.interrupted and not (result.folder.path / frozen.FOLDER).exists():
        raise interrupt.Interrupted(
            "the replay was stopped early, so its history was not compared with the original run"
        )
    return result, compare(original, recorded(replayed), is_same_qemu=qemu == stored.inputs.qemu, until_s=until_s)


def recorded(history: bytes) -> list[bytes]:
    """Return the complete lines of a history."""
    return history.split(b"\n")[:-1]


def compare(original: list[bytes], again: list[bytes], *, is_same_qemu: bool, until_s: float | None = None) -> str:
    """Return a sentence that says how far two histories are identical.

    Only the beginnings are compared if the replay froze at `until_s`, or if a signal ended the original.

    Raises:
        UsageError: the histories differ, and so do the versions of QEMU.
        InternalError: the histories differ although QEMU is the same.
    """
    last_event = _last(original)
    has_end_event = (last_event.process, last_event.f) == (RUN, END)
    if until_s is not None:
        original = original[: max(1, len(again))]
    if not has_end_event:
        again = again[: len(original)]
    for index, (original_line, replayed_line) in enumerate(zip_longest(original, again)):
        if original_line != replayed_line:
            raise _divergence_error(index, original_line, replayed_line, is_same_qemu=is_same_qemu)

    if until_s is not None:
        return f"identical in the {len(again):,} events that were on disk at {until_s:g} s"
    if not has_end_event:
        return f"identical in the {len(again):,} events that the run had recorded when it was stopped"
    digest = hashlib.sha256(b"".join(line + b"\n" for line in again)).hexdigest()
    return f"identical: all {len(again):,} events, SHA-256 {digest[:16]}"


def _divergence_error(
    index: int, original_line: bytes | None, replayed_line: bytes | None, *, is_same_qemu: bool
) -> HarnessError:
    texts = [
        "the end" if line is None else cut(line.decode(errors="replace"), 200)
        for line in (original_line, replayed_line)
    ]
    what = (
        f"the replay diverges from the run at event {index}: the replay has {texts[1]}, but the "
        f"original run has {texts[0]}"
    )
    if not is_same_qemu:
        return UsageError(what, "the run used another version of QEMU; do a new run with --exact")
    return InternalError(
        what,
        f"this is a bug in kingslayer, not in the system; {REPORT_IT}, and attach the file from `kingslayer "
        "export RUN --to exact`",
    )


def _last(lines: list[bytes]) -> Op:
    try:
        return msgspec.json.decode(lines[-1], type=Op)
    except (IndexError, ValueError):
        raise HistoryError("the run's history is empty or damaged", "get an intact copy of the run") from None


class _Again(place.Exact):
    def __init__(self, inputs: Inputs, until_s: float | None) -> None:
        super().__init__(inputs.machine)
        self._inputs = inputs
        self._until_s = until_s

    def enter(self) -> None:
        emulator.require_memory()
        emulator.booted(self._inputs.parts)

    def started(self, job: SandboxJob) -> AbstractAsyncContextManager[GuestProgram]:  # type: ignore[override]
        return place.running(self._inputs, self._until_s)


class _Judged(Subject):
    """The subject of a replay on this host, which may have neither the system nor its description."""

    def __init__(self, record: RunRecord) -> None:
        self.config = record.config
        self._name = record.name

    def name(self) -> str:
        return self._name

    def criteria(self, record: RunRecord) -> Criteria:
        return criteria(record)

    def running(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise AssertionError("a replay runs its subject inside the emulated machine, never in this process")

    client = running
    generator = running
