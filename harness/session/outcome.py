"""The outcome of one run: what a session knows about it."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError, problem_of
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.sightings import BugSighting, sightings_of
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import VERDICT, RunFolder
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP


class Outcome(msgspec.Struct, frozen=True):
    """One run: its configuration, its result, and how many seconds it took.

    Attributes:
        variant: a label that distinguishes configurations with the same system, workload and faults.
        faults: in some stored hunts, the name of the faults in its row.
        processor_s: the CPU time of its process tree, without servers in containers or on other hosts.
        is_refused: the run is not possible as configured. The error of the summary says why.
        others: the summaries of a test's other runs that had an anomaly or a checker crash. `summary` is its worst run.
        warnings: the warnings of a run that ended without a verdict, such as where the logs of a failed boot are.
        name: what a description calls its system. Results show it in place of the file's name.
    """

    config: RunConfig
    summary: Summary
    seconds: float = 0.0
    variant: str = ""
    is_refused: bool = False
    faults: str = ""
    processor_s: float = 0.0
    others: tuple[Summary, ...] = ()
    warnings: tuple[str, ...] = ()
    name: str = ""

    @classmethod
    def of_error(cls, config: RunConfig, error: str) -> Outcome:
        """Return the outcome of a run that gave no summary."""
        return cls(config, Summary.of_problem(Problem(Cause.HARNESS_FAILED, error), config.seed))

    @classmethod
    def of_exception(cls, config: RunConfig, error: BaseException) -> Outcome:
        """Return the outcome of a run that an exception has ended."""
        summary = Summary.of_problem(problem_of(error, with_hint=True), config.seed)
        return cls(config, summary, is_refused=isinstance(error, UsageError))

    @classmethod
    def of_result(cls, result: Result, seconds: float) -> Outcome:
        """Return the outcome of a run that this process has done."""
        return cls(result.record.config, replace(result.summary, store=str(result.folder.path)), seconds)

    def result(self) -> Result | None:
        """Read the run from its folder; None if it has stored none, or if that is gone."""
        if not self.summary.store:
            return None
        folder = RunFolder(Path(self.summary.store))
        record = folder.record()
        return Result(folder, folder.history(), self.summary, record) if record else None

    def with_tested_version(self) -> Outcome:
        """Return this outcome with the version that its run has stored. A request may leave that to the system."""
        record = RunFolder(Path(self.summary.store)).record() if self.summary.store else None
        if record is None:
            return self
        return replace(self, config=replace(self.config, version=record.config.version))

    @property
    def is_unfit(self) -> bool:
        """Whether the run has only shown that this system cannot have one of its faults."""
        if self.summary.store or self.summary.anomalies or not self.summary.problems:
            return False
        problem = self.summary.problems[0]
        return bool(problem.family) and problem.cause in (Cause.REFUSED, Cause.CONTRACT_BROKEN)

    @property
    def has_failed_boot(self) -> bool:
        """Whether the run has ended at its boot, by an error or by a crash."""
        return any(problem.cause is Cause.BOOT_FAILED for problem in self.summary.problems)

    def stored(self, files: Mapping[str, bytes], store: Path) -> Outcome:
        """Write the files of a remote run into a store, and return the outcome with its new folder."""
        folder = RunFolder.create(store, Path(self.summary.store or "").parent.name or self.config.name())
        for name, data in files.items():
            folder.write(name, data)
        summary = replace(self.summary, store=str(folder.path))
        folder.write_json(VERDICT, summary)
        return replace(self, summary=summary)

    def without_files(self) -> Outcome:
        """Delete the run's folder, and return a copy of this outcome that no longer refers to the folder."""
        if self.summary.store:
            folder = Path(self.summary.store)
            shutil.rmtree(folder, ignore_errors=True)
            # Remove the link store/latest if it dangles now.
            if not (latest := folder.parents[1] / "latest").exists():
                latest.unlink(missing_ok=True)
        return replace(self, summary=replace(self.summary, store=None))

    def sightings(self, known: Sequence[Known], *, with_published: bool = False) -> list[BugSighting]:
        """Return its anomalies, each with the known bug that excuses it; see `sightings_of`."""
        found = []
        for summary in (self.summary, *self.others):
            found += sightings_of(self.config, summary, known, with_published=with_published)
        return found

    def had_stall(self) -> bool:
        """Return whether the harness or a node was starved of CPU time during the run."""
        with suppress(HistoryError):  # a run that did not boot has no history
            return bool(self.summary.store and stalls(RunFolder(Path(self.summary.store)).history()))
        return False

    def require_possible(self) -> Outcome:
        """Return this outcome, or raise if the run's configuration was rejected as unsupported.

        Raises:
            UsageError: the run was refused.
        """
        if self.is_refused:
            raise UsageError(self.summary.error or "", f"the error comes from this run: {self.config.command()}")
        return self

    @property
    def combination(self) -> tuple[str, str, str]:
        """The (system, workload, faults) labels under which the run appears in a campaign's results table."""
        system, workload, faults = combination(self.config, self.variant)
        return self.name or system, workload, self.faults or faults

    def command(self) -> str:
        """Return the command that replays the run, including any automatically adapted load settings."""
        with suppress(HistoryError):
            if self.config.adapts and self.summary.store and (record := RunFolder(Path(self.summary.store)).record()):
                load = {name: getattr(record.config, name) for name in ("concurrency", "rate", "op_timeout_s")}
                return replace(self.config, **load).command()
        return self.config.command()

    def why(self) -> str:
        """Return the run's first anomaly, or the reason why it has no verdict; "" if it is valid."""
        summary = self.summary
        if summary.anomalies:
            return summary.anomalies[0].summary
        return summary.error or ("; ".join(summary.reasons) if summary.verdict == "unknown" else "")

    def line(self) -> str:
        """Return one line that says how the run ended."""
        summary = self.summary
        what = f"{' '.join(self.combination)} seed {self.config.seed}: {summary.verdict}"
        if self.config.workload != LEADERSHIP:  # its clients only poll the nodes' roles
            what += f", {summary.ops.ok:,} ok"
        return f"{what}: {why}" if (why := self.why()) else what


def is_judged(outcome: Outcome) -> bool:
    """Return whether a run has the verdict valid or invalid."""
    return outcome.summary.verdict in ("valid", "invalid")


def files_of(folder: Path) -> dict[str, bytes]:
    """Return the files of a run, by their names in its folder."""
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def combination(config: RunConfig, variant: str = "") -> tuple[str, str, str]:
    """Return the (system, workload, faults) labels under which a run appears in a campaign's results."""
    if not config.workload:  # a user's whole test, which chooses its own faults
        return config.system, "test", "its own"
    return config.system_and_version(), f"{config.workload} {variant}".strip(), ",".join(config.nemesis) or "none"
