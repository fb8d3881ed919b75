"""The source that repeats regression cases, each until its bug returns or luck cannot explain its absence."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence

from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.request import Request
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedRun


def key_in_journal(repetition: Repetition) -> str:
    """Return the name of a case's runs. It changes with the case's file and with the build."""
    path = repetition.case.path
    run = f"{path} {repetition.config!r} {fingerprint([repetition.config])}"
    return hashlib.sha256(run.encode(errors="replace") + path.read_bytes()).hexdigest()


class Cases:
    """Lets some cases take turns. The runs that the journal has from before an interruption count first."""

    def __init__(
        self, repetitions: Sequence[Repetition], journal: RunJournal, is_late: Callable[[], bool] = lambda: False
    ) -> None:
        self.is_late = is_late
        self._by_key: dict[str, Repetition] = {}
        for number, repetition in enumerate(repetitions):
            if not journal.can_resume:
                self._by_key[f"{number} {repetition.case.path.name}"] = repetition
                continue
            key = key_in_journal(repetition)
            self._by_key[key] = repetition
            for outcome in journal.of_cases.get(key, ()):
                repetition.running.append(outcome.config)  # `add` removes it again
                repetition.add(outcome)

    def take(self) -> Sequence[Request]:
        """Return a run of the case with the fewest, among those that want one now."""
        wanting = [key for key, repetition in self._by_key.items() if repetition.wants_run]
        if not wanting:
            return ()
        key = min(wanting, key=lambda key: (len(self._by_key[key].running), len(self._by_key[key].outcomes)))
        return [Request(self._by_key[key].begin_run(), case=key)]

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Let a case count its run."""
        for outcome in outcomes:
            self._by_key[request.case].add(outcome)


def runs_of_case(repetition: Repetition, test: str = "") -> list[RecordedRun]:
    """Return the runs of a case for a record. One whose anomalies are all excused counts as known."""
    runs = []
    for outcome in repetition.outcomes:
        sightings = [seen for seen in repetition.sightings if seen.summary.store == outcome.summary.store]
        runs.append(RecordedRun.of(outcome, sightings, test))
    return runs
