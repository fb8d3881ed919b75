"""Why a run is neither valid nor invalid, as data. Programs read these values, and never the messages."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec


class Cause(StrEnum):
    """Why a run could not be judged. Where several apply, the run gets the one that is listed first.

    Attributes:
        HARNESS_FAILED: a bug in kingslayer, or a run that crashed or hung.
        CHECKER_CRASHED: a checker raised an exception.
        CONTRACT_BROKEN: a system, client or program of the user's broke its protocol.
        REFUSED: the run is not possible as it was configured.
        BOOT_FAILED: the nodes did not start.
        WRONG_LEASE_KEY: no request to the store contains the `key` of [lease], so no fault could hit the lease.
        NO_TAKEOVER: no standby of an orchestrator replaced its first leader, so the length of its faults is unknown.
        ENVIRONMENT_FAILED: the machine, the Docker engine or a disk failed, or somebody else ended a node.
        FAULT_UNVERIFIED: a fault or its heal had no measurable effect.
        NOT_RECOVERED: no node served after the last heal, so the data could not be read.
        INTERRUPTED: a signal ended the run or its check.
        TOO_SLOW: the run waited for progress as long as it may, on a machine that was overloaded or slow.
        TOO_FEW_OPERATIONS: too few operations succeeded to count as evidence.
        UNDECIDED: a checker reached its limit, or the history allows both a right and a wrong explanation.
        FAULT_MISSED: the planned faults missed their moment or their situation. It stands last, so a run has this cause
            only if nothing else is missing, and the suite may then skip its test.
    """

    HARNESS_FAILED = "harness-failed"
    CHECKER_CRASHED = "checker-crashed"
    CONTRACT_BROKEN = "contract-broken"
    REFUSED = "refused"
    BOOT_FAILED = "boot-failed"
    WRONG_LEASE_KEY = "wrong-lease-key"
    NO_TAKEOVER = "no-takeover"
    ENVIRONMENT_FAILED = "environment-failed"
    FAULT_UNVERIFIED = "fault-unverified"
    NOT_RECOVERED = "not-recovered"
    INTERRUPTED = "interrupted"
    TOO_SLOW = "machine-too-slow"
    TOO_FEW_OPERATIONS = "too-few-operations"
    UNDECIDED = "undecided"
    FAULT_MISSED = "fault-missed"

    @classmethod
    def _missing_(cls, value: object) -> Cause | None:
        """Read a cause that a later release has added, so that its results still open."""
        return cls.UNDECIDED if isinstance(value, str) else None


class Problem(msgspec.Struct, frozen=True, omit_defaults=True):
    """One reason why a run is an error.

    Attributes:
        cause: its cause, for programs.
        message: what happened, for people.
        family: the family of the fault that the problem is about; empty if it is about none.
    """

    cause: Cause
    message: str
    family: str = ""


def gravest(causes: Iterable[Cause | None]) -> Cause | None:
    """Return the most serious of several causes; None if there is none."""
    return min(filter(None, causes), key=list(Cause).index, default=None)
