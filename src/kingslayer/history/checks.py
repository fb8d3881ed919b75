"""The checks that a verdict consists of. It is valid only if none has failed, and none that it needs is missing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Literal

import msgspec

from kingslayer.history.causes import Cause

Status = Literal["valid", "invalid", "unknown"]


class CheckResult(StrEnum):
    """How a check ended."""

    FAILED = "failed"
    NOT_CHECKED = "not checked"
    EXCUSED = "excused"
    PASSED = "passed"
    NOT_APPLICABLE = "not applicable"

    @classmethod
    def _missing_(cls, value: object) -> CheckResult | None:
        """Read a result that a later release has added, so that its verdicts still open."""
        return cls.NOT_CHECKED if isinstance(value, str) else None


class ExcusedCrash(msgspec.Struct, frozen=True):
    """A server's end, an alarm or the crash of a child that would be an anomaly without its excuse.

    Attributes:
        node: where it happened.
        what: what happened the first time, as a sentence.
        excuse: the fault or the declaration that excuses it, and why.
        count: how often it happened on that node with that excuse.
    """

    node: str
    what: str
    excuse: str
    count: int = 1


class Check(msgspec.Struct, frozen=True, omit_defaults=True):
    """One check of a history. Create it with one of the functions below: each requires the evidence for its result.

    Attributes:
        name: the name of the check.
        result: `passed`, `failed`, `excused`, `not checked` or `not applicable`.
        why: the reason for any result but "passed". A passed check may name what it has looked at.
        counts: what a passed check has looked at, such as {"replicas": 5}.
        faults: the numbers of the earlier faults that excuse what the check saw.
        cause: why it was not checked, for programs.
        required: `false` if the verdict only says "not fully checked", and can still be valid.
        crash: present if the check has excused a crash. Each different crash has a check of its own.
    """

    name: str
    result: CheckResult
    why: str = ""
    counts: dict[str, int] = {}
    faults: tuple[int, ...] = ()
    cause: Cause | None = None
    required: bool = True
    crash: ExcusedCrash | None = None

    @property
    def is_missing(self) -> bool:
        """Whether a valid verdict needs this check, and it was not done."""
        return self.required and self.result is CheckResult.NOT_CHECKED

    @property
    def detail(self) -> str:
        """The reason, or else the counts, as text."""
        return self.why or ", ".join(f"{name.replace('_', ' ')}: {count:,}" for name, count in self.counts.items())


def passed(name: str, **counts: int) -> Check:
    """Return a check that found nothing wrong. If it had nothing to look at, it was not checked."""
    if not any(counts.values()):
        what = " or ".join(counts).replace("_", " ") or "evidence"
        return not_checked(name, f"the history has no {what}", Cause.TOO_FEW_OPERATIONS)
    return Check(name, CheckResult.PASSED, counts=counts)


def failed(name: str, kinds: Iterable[str]) -> Check:
    """Return a check that found anomalies of these kinds."""
    return Check(name, CheckResult.FAILED, ", ".join(dict.fromkeys(kinds)))


def excused(name: str, why: str, faults: Iterable[int], crash: ExcusedCrash | None = None) -> Check:
    """Return a check that saw something which the table of excuses explains, by these faults if it needs any."""
    return Check(name, CheckResult.EXCUSED, why, faults=tuple(faults), crash=crash)


def not_checked(name: str, why: str, cause: Cause = Cause.UNDECIDED) -> Check:
    """Return a check that lacks its evidence, so that the verdict cannot be valid."""
    return Check(name, CheckResult.NOT_CHECKED, why, cause=cause)


def gap(name: str, why: str) -> Check:
    """Return a check for an optional situation that the run missed. Never use it for a symptom that a checker saw."""
    return Check(name, CheckResult.NOT_CHECKED, why, required=False)


def not_applicable(name: str, why: str) -> Check:
    """Return a check of something that the system or the run does not have."""
    return Check(name, CheckResult.NOT_APPLICABLE, why)


def status_of(checks: Sequence[Check]) -> Status:
    """Return the verdict that follows from a list of checks."""
    if any(check.result is CheckResult.FAILED for check in checks):
        return "invalid"
    return "unknown" if not checks or any(check.is_missing for check in checks) else "valid"
