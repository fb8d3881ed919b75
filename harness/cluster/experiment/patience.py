"""How long a test's requests wait, and whether an assertion may have failed only because an answer was slow."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.history.op import EventType
from kingslayer.primitives import roles
from kingslayer.workloads.own.workload import OwnWorkload

WITHIN_S: Final = 30.0
"""How long a test waits for something that should happen."""


class Patience:
    """Without a fault, only a busy machine explains a slow answer. So a request then waits as long as any wait does.

    Attributes:
        doubt: the test's latest request and its error, if its outcome is unknown and no fault explains that.
    """

    def __init__(self, subject: ExperimentSubject) -> None:
        self.doubt = ""
        self._subject = subject
        self._is_polling = False
        self._waiting = {*roles.WAITING_TAKES}
        if isinstance(subject.workload, OwnWorkload):
            signatures = subject.workload.keys.signatures
            self._waiting = {f for f, signature in signatures.items() if signature.operation.waits}

    def request_s(self, f: str) -> float:
        """Return the timeout of a request. One that waits for another client's hold is meant to time out."""
        usual_s = self._subject.config.op_timeout_s
        is_patient = self._is_calm() and not self._is_polling and f not in self._waiting
        return max(usual_s, WITHIN_S) if is_patient else usual_s

    def open_s(self) -> float:
        """Return the time in which a client must start and connect."""
        of_load_s = self._subject.source.drive.open_s
        return max(of_load_s, WITHIN_S) if self._is_calm() and not self._is_polling else of_load_s

    @contextmanager
    def polling(self) -> Iterator[None]:
        """Keep the usual timeouts in the block. A wait tries again, and one lost request must not use up its time."""
        was_polling, self._is_polling = self._is_polling, True
        try:
            yield
        finally:
            self._is_polling = was_polling

    def fault_count(self) -> int | None:
        """Return how many faults and steps have begun; None while one of them disturbs the cluster."""
        return self._subject.source.next_number() if self._is_calm() else None

    def note(self, request: str, outcome: EventType, error: str, faults_before: int | None) -> None:
        """Note how a request has ended. `faults_before` is the `fault_count` at which it began."""
        was_calm = faults_before is not None and faults_before == self.fault_count()
        self.doubt = f"{request} had an unknown outcome ({error})" if was_calm and outcome == "info" else ""

    def _is_calm(self) -> bool:
        roster = self._subject.cluster.roster
        return not self._subject.source.active and roster.serving == roster.members
