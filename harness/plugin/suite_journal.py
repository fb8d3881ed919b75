"""Keeps the suite's runs in the journal of a batch, and gives them back to their tests when the session resumes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.sources.least_evidence import FurtherRun
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

BATCH: Final[pytest.StashKey[Batch]] = pytest.StashKey()
"""The key of the batch of a session with a budget. Under pytest-xdist there is none."""
RunListener = Callable[[Outcome, str], None]
LISTENER: Final[pytest.StashKey[RunListener]] = pytest.StashKey()
"""The key of the function that gets each finished run and its label, perhaps in a background thread."""


def key_of(config: RunConfig) -> bytes:
    """Return a hashable key of a run. It ignores `trial_facets`, which only adds a check of the description."""
    return msgspec.json.encode(replace(config, trial_facets=()), order="sorted")


CRASHED_BOOTS_MAX: Final = 3
"""One crash at a boot may be a rare race. After so many, and no boot that has succeeded, the suite gives up."""


class Boots:
    """How the boots of the suite's clusters have ended."""

    def __init__(self) -> None:
        self._has_succeeded = False
        self._crashed_seeds: set[int] = set()  # the runs on one cluster have one seed

    def note(self, outcome: Outcome) -> None:
        """Count the boot of a run."""
        summary = outcome.summary
        if not has_failed_boot(summary):
            self._has_succeeded = True
        elif summary.anomalies:
            self._crashed_seeds.add(outcome.config.seed)

    def would_all_fail(self, *, is_crash: bool) -> bool:
        """Return whether further boots are hopeless, after one with the user's own settings has failed."""
        if self._has_succeeded:
            return False
        return not is_crash or len(self._crashed_seeds) >= CRASHED_BOOTS_MAX


def has_failed_boot(summary: Summary) -> bool:
    """Return whether a run has ended at its boot, by an error or by a crash."""
    return any(problem.cause is Cause.BOOT_FAILED for problem in summary.problems)


class SuiteJournal:
    """The finished runs of the suite. Without a batch, it only tells the listener.

    Attributes:
        earlier: the runs that had ended before the session resumed. A test's own run has the offset 0.
    """

    def __init__(self, batch: Batch | None = None, listener: RunListener | None = None) -> None:
        self._listener = listener
        self._batch = batch
        self._outcomes: dict[bytes, Outcome] = {}
        self.earlier: list[FurtherRun] = []
        self.boots = Boots()
        if batch:
            for outcome in batch.journal.outcomes:
                self.boots.note(outcome)
            self._outcomes = {key_of(outcome.config): outcome for outcome in batch.journal.outcomes}
            for label in dict.fromkeys(batch.journal.labels):
                seed_offset, _, test = label.partition(" ")
                self.earlier.append(FurtherRun(test, int(seed_offset)))

    @property
    def is_empty(self) -> bool:
        """Whether no run of the suite was recorded."""
        return not self._outcomes

    def add(self, run: PlannedRun, outcome: Outcome) -> None:
        """Record a run, unless it was stopped before it found a new bug."""
        self.boots.note(outcome)
        key = key_of(outcome.config)
        label = f"{run.seed_offset} {run.test.id}"
        if self._batch is None:
            has_result = outcome.summary.anomalies or not outcome.summary.interrupted
            if self._listener and has_result:
                self._listener(outcome, label)
            return
        if outcome.summary.interrupted:
            sightings = outcome.sightings(self._batch.known, with_published=True)
            if all(seen.known for seen in sightings):
                return

        # The signal must not stop the session again after it has resumed.
        stored = replace(outcome, summary=replace(outcome.summary, interrupted=False))
        self._batch.journal.add(stored, label=label)
        self._batch.notice(stored)
        self._outcomes[key] = outcome
        if self._listener:
            self._listener(stored, label)

    def finished(self, config: RunConfig) -> Outcome | None:
        """Return the outcome of a run; None if it has not ended."""
        outcome = self._outcomes.get(key_of(config))
        return replace(outcome, config=config) if outcome else None
