"""Decides when a request gets another run. Pure functions.

A scenario *misses* if its faults do not bring about the situation that it tests, such as a change of leader. That can
be bad luck, so the run gets a second attempt.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.request import Request
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.history.causes import Cause

STRETCH: Final = 2
LONGER: Final = 3
"""A run is retried with this multiple of its time limit if its faults did not have their intended effect.

On real nodes, the retry also adds STRETCH to `RunConfig.stretch`, the factor on a scenario's times (0 means none).
"""


@dataclass(eq=False)
class Attempts:
    """The runs of one request.

    Attributes:
        outcomes: it has two if the first has missed, and none if it never ran.
        due: the attempt that is to come, or under way; None if no further one is needed.
        set_aside: its outcome without a verdict on a shared cluster. That stands unless a run of its own replaces it.
    """

    request: Request
    due: Request | None
    outcomes: list[Outcome] = field(default_factory=list)
    set_aside: Outcome | None = None

    def add(self, outcome: Outcome) -> None:
        """Count the outcome of the attempt that was due."""
        assert self.due is not None
        self.outcomes.append(outcome)
        self.due = second_attempt(self.due, outcome)
        self.set_aside = None


def second_attempt(request: Request, outcome: Outcome) -> Request | None:
    """Return a longer run if this one has missed; None if it has not, or gets no second attempt."""
    summary = outcome.summary
    if summary.cause is not Cause.FAULT_MISSED or summary.anomalies or summary.interrupted:
        return None
    if request.is_retry or not request.may_miss:
        return None
    if request.is_swarm:  # the next swarm run tries anew. A slower copy of a long one could fill the rest of a night
        return None

    config = request.config
    longer = replace(
        config,
        seed=config.seed + 1,
        time_limit_s=LONGER * config.time_limit_s,
        # Virtual time needs no slowdown. There, the step from 0 to 1 changes no time.
        stretch=config.stretch + (1 if is_virtual(config) else STRETCH),
        adapts=tuple(key for key in config.adapts if key != "time_limit"),
    )
    return replace(request, config=longer, is_retry=True)


def needs_own_cluster(outcome: Outcome) -> bool:
    """Return whether a shared run has ended without a verdict, and the other workloads may be the cause."""
    return not is_judged(outcome) and outcome.summary.cause is not Cause.BOOT_FAILED
