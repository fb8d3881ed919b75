"""The process that executes runs for one thread of a dask worker, inside the copy of the driver's build."""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
import zlib
from collections.abc import Mapping
from contextlib import closing, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.dask.archive import below
from kingslayer.api.errors import HarnessError, HistoryError
from kingslayer.clusters.processes.trees import die_with
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.store import RUN, VERDICT, RunFolder
from kingslayer.harness.session.builds import fingerprints
from kingslayer.harness.session.builds.fingerprints import Fingerprint
from kingslayer.harness.session.builds.inputs import BuildInputs
from kingslayer.harness.session.outcome import Outcome, files_of
from kingslayer.harness.session.pool.local_executor import LocalExecutor, without_valid_files
from kingslayer.harness.subjects import kind_of
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options.config import RunConfig
from kingslayer.release import VERSION

_WITH_PATHS: Final = ("system", "binary", "upgrade_to", "hosts", "schedule", "nemesis", "subject_options")


class ExpectedBuild(msgspec.Struct, frozen=True):
    """The build that a run must test.

    Attributes:
        kingslayer: the hash of the driver's kingslayer.
        absolute: as in `BuildInputs`.
    """

    kingslayer: str
    unsent: frozenset[Fingerprint]
    absolute: dict[str, str]


class RunRequest(msgspec.Struct, frozen=True):
    """One run for a worker.

    Attributes:
        faults: the content of its schedule file, if it has one.
        known: the driver's value of the variable KNOWN_BUGS.
    """

    config: RunConfig
    faults: bytes
    expected: ExpectedBuild
    keeps_valid: bool
    known: str = ""


class Done(msgspec.Struct, frozen=True, tag=True):
    """The reply for a run that has ended.

    Attributes:
        folders: the compressed files by name, first of `outcome.summary`, and then of each of `outcome.others`.
    """

    outcome: Outcome
    folders: list[dict[str, bytes]] = []

    def stored(self, store: Path) -> Outcome:
        """Write the files into a store, and return the outcome with its new folders."""
        summaries = [self.outcome.summary, *self.outcome.others]
        # The worst run comes first. It is stored last, so that store/latest points to it.
        for number, packed in reversed(list(enumerate(self.folders))):
            if packed:
                summaries[number] = _stored(replace(self.outcome, summary=summaries[number]), packed, store)
        return replace(self.outcome, summary=summaries[0], others=tuple(summaries[1:]))


def _stored(outcome: Outcome, packed: Mapping[str, bytes], store: Path) -> Summary:
    """Store one run, and return its summary. Hints such as "its log is …" then name the new folder."""
    files = {name: zlib.decompress(data) for name, data in packed.items()}
    summary = outcome.stored(files, store).summary
    if summary.store and outcome.summary.store:
        # The paths as they appear in JSON, without the quotes.
        old_path = msgspec.json.encode(outcome.summary.store)[1:-1]
        new_path = msgspec.json.encode(summary.store)[1:-1]
        folder = RunFolder(Path(summary.store))
        summary = msgspec.json.decode(msgspec.json.encode(summary).replace(old_path, new_path), type=Summary)
        folder.write_json(VERDICT, summary)
    return summary


class Mismatch(msgspec.Struct, frozen=True, tag=True):
    """The reply of a worker that cannot test the driver's build."""

    reason: str


def serve(descriptor: str, parent_pid: str, scratch: str, root: str) -> None:
    """Answer requests until the dask worker closes the connection. `root` is empty if the build was not sent."""
    die_with(int(parent_pid), signal.SIGTERM)
    connection = Connection(int(descriptor))
    store = Path(tempfile.mkdtemp(dir=scratch), "store")

    with closing(LocalExecutor(store, 1)) as executor, suppress(EOFError):
        while True:
            request = msgspec.json.decode(connection.recv_bytes(), type=RunRequest)
            reply = _answer(request, executor, store, root)
            shutil.rmtree(store, ignore_errors=True)
            connection.send_bytes(msgspec.json.encode(reply))


def _answer(request: RunRequest, executor: LocalExecutor, store: Path, root: str) -> Done | Mismatch:
    """Execute a requested run, and return it with its files. The build is compared before and after the run."""
    config = _with_local_paths(request, RunFolder(store), root)
    if mismatch := _compare(config, request.expected, is_sent=bool(root)):
        return mismatch

    os.environ[KNOWN_BUGS] = request.known  # each run on real nodes is a new child of this process
    outcome = executor.run(config)
    assert outcome is not None, "nothing stops this executor"
    # Somebody may have deployed another build while the run started.
    if mismatch := _compare(config, request.expected, is_sent=bool(root)):
        return mismatch

    if not request.keeps_valid:
        outcome = without_valid_files(outcome)
    if (store / "latest").exists():  # a failed boot leaves logs, although its summary names no folder
        folder = store / (store / "latest").readlink()
        outcome = replace(outcome, summary=replace(outcome.summary, store=str(folder)))
        _restore_names(RunFolder(folder), config, request.config)
    return Done(outcome, [_packed(summary) for summary in (outcome.summary, *outcome.others)])


def _packed(summary: Summary) -> dict[str, bytes]:
    files = files_of(Path(summary.store)) if summary.store else {}
    return {name: zlib.compress(data, 1) for name, data in files.items()}


def _compare(config: RunConfig, expected: ExpectedBuild, *, is_sent: bool) -> Mismatch | None:
    """Return how the build on this machine differs from the driver's; None if it does not."""
    if fingerprints.of_kingslayer() != expected.kingslayer:
        return Mismatch(f"its kingslayer ({VERSION}) has other source code than this one")
    if not expected.unsent:
        return None

    try:
        missing = expected.unsent - fingerprints.of_unsent(BuildInputs(config), is_sent=is_sent)
    except (HarnessError, OSError, ValueError) as error:
        return Mismatch(f"it cannot read the build: {error}")
    return Mismatch(f"its {min(missing).name} is missing, or differs from the one here") if missing else None


def _with_local_paths(request: RunRequest, folder: RunFolder, root: str) -> RunConfig:
    """Return the run with the paths that its files have on this machine. Its schedule is written into `folder`."""
    config = request.config
    changes: dict[str, Any] = {}
    if root:  # the build was sent
        changes = {key: str(below(Path(root), path)) for key, path in request.expected.absolute.items()}
    if "bin" in changes:  # the program of a Maelstrom test
        changes["subject_options"] = config.subject_options | {"bin": changes.pop("bin")}

    if config.schedule:
        changes["schedule"] = str(folder.write(f"faults{Path(config.schedule).suffix}", request.faults))
    elif any(name.endswith(SUFFIX) for name in config.nemesis):
        changes["nemesis"] = (str(folder.write(f"faults{SUFFIX}", request.faults)),)
    return kind_of(config).respelled(replace(config, **changes))


def _restore_names(folder: RunFolder, used: RunConfig, given: RunConfig) -> None:
    """Rewrite a stored run so that it names the user's files, not the worker's temporary copies."""
    original_paths = {
        field: getattr(given, field) for field in _WITH_PATHS if getattr(given, field) != getattr(used, field)
    }
    if not original_paths:
        return

    record = folder.record()
    summary = folder.summary()
    if record and summary:
        config = kind_of(given).respelled(replace(record.config, **original_paths))
        # A Maelstrom test stores its options twice.
        settings = config.subject_options if config.subject == "maelstrom" else record.settings
        folder.write_json(RUN, replace(record, config=config, settings=settings))
        with suppress(HistoryError):  # a run that did not boot has no history
            write_report(folder, folder.history(), summary)
