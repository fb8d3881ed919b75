"""The remarks beside a verdict: what a reader should know about the run, although it decides nothing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.harness.run.problems import has_completed, unhealed_faults
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.leaders import of_logs, statuses
from kingslayer.history.op import GROWTH, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.takeovers import reigns_in
from kingslayer.history.unexpected import exceptions
from kingslayer.text.time_format import TimeUnit

ELECTIONS_MIN: Final = 5
"""A healthy cluster may need a few elections to settle after a fault."""


def remarks_of(history: History, end: Op | None) -> list[str]:
    """Return remarks for the verdict about CPU stalls, exceptions, and faults that were not injected or not healed.

    `end` is the event that says what ended the run. In a completed run, an unhealed fault is an error, not a remark.
    """
    unhealed = [] if has_completed(end) else unhealed_faults(history)
    return [
        *stall_remarks(history),
        *exception_remarks(history),
        *missed_remarks(history),
        *_growth(history),
        *_second_heals(history),
        *unhealed,
    ]


def election_remarks(history: History) -> list[str]:
    """Return a remark if the nodes kept electing while no fault was active. That may be why a run has no verdict."""
    calm_since_ns = max((fault.end_ns or NEVER_COMPLETES for fault in history.faults), default=0)
    try:
        reported = [(status.end_ns, status.term) for status in statuses(history) if status.term is not None]
        logged = [(sighting.end_ns, sighting.term) for sighting in of_logs(history)]
    except HistoryError:  # a checker reports that
        return []

    # Logs may count terms in another way than statuses, and some systems have none.
    counts = [sum(reign.since_ns > calm_since_ns for reign in reigns_in(history)[1:])]
    for seen in (reported, logged):
        earlier = {term for time_ns, term in seen if time_ns <= calm_since_ns} or {term for _, term in seen[:1]}
        counts.append(len({term for _, term in seen} - earlier))
    if max(counts) < ELECTIONS_MIN:
        return []
    when = "after the last fault was healed" if history.faults else "without any fault"
    return [f"the nodes held at least {max(counts)} elections {when}, so no leader lasted; their logs may say why"]


def early_end_remarks(end: Op | None, *, is_stopped: bool) -> list[str]:
    """Return a remark if something other than a failure ended the run early.

    `end` is the run's last event: "ok" if it completed, "info" if it was stopped, or "fail". `is_stopped` says that a
    signal came, which explains a missing `end`.
    """
    if end is None and not is_stopped:
        return ["the history was cut off: the harness was killed, or could not write to the disk"]
    return ["the run was stopped early"] if end is None or end.type == "info" else []


def stall_remarks(history: History) -> list[str]:
    """Return a remark about the longest period in which the harness or a node got no CPU time, if there was one."""
    recorded = stalls(history)
    if not recorded:
        return []
    longest = max(recorded, key=lambda stall: stall.end_ns - stall.begin_ns)
    who = longest.node or "the harness"
    length, begin = TimeUnit().texts(longest.end_ns - longest.begin_ns, longest.begin_ns)

    # Stalls that overlap the longest one are the same event, seen by other processes.
    others = sum(stall.end_ns < longest.begin_ns or stall.begin_ns > longest.end_ns for stall in recorded)
    more = ""
    if others == 1:
        more = ", and there was 1 shorter stall"
    elif others:
        more = f", and there were {others} shorter stalls"
    return [
        f"{who} stalled for {length} at {begin}{more}. Was the machine asleep, overloaded or stopped? Whatever was "
        "delayed by that does not count as an anomaly"
    ]


def exception_remarks(history: History) -> list[str]:
    """Return a remark for each kind of unexpected exception, which would otherwise look like an ordinary failure."""
    return [
        f"the method {raised.during} raised {raised.error} (on {raised.node}; the report has the traceback)"
        if raised.traceback
        else f"one {raised.during} on {raised.node} has an unknown outcome: {raised.error}"
        for raised in exceptions(history)
    ]


def missed_remarks(history: History) -> list[str]:
    """Return a remark for each planned fault that was not injected, did not strike, or is not known to have.

    A fault does not strike if no server reaches its failpoint, or confirms its admin action.
    """
    missed = [f"fault {fault.fault} ({fault.kind}) was not injected: {fault.why}" for fault in history.missed]
    harmless = [
        f"fault {fault.fault} ({fault.kind}) did not strike: {fault.why_harmless}"
        for fault in history.faults
        if fault.why_harmless
    ]
    unproven = dict.fromkeys(
        f"the fault {fault.kind} was done, but not verified: {fault.why_unproven}"
        for fault in history.faults
        if fault.outcome.is_done
    )
    return [*_first_of(missed, "were not injected"), *_first_of(harmless, "did not strike"), *unproven]


def _first_of(remarks: list[str], what: str) -> list[str]:
    """Keep the first remark and count the rest, if there are more than two."""
    return remarks if len(remarks) <= 2 else [f"{remarks[0]}; {len(remarks) - 1} more faults {what}"]


def _second_heals(history: History) -> Iterator[str]:
    """Yield a remark for each heal that had to be repeated, so that the fault lasted longer than planned."""
    for op in history.non_client_events:
        match op.f, op.value:
            case "heal", {"kind": kind, "evidence": {"first_attempt": error}}:
                yield f"a fault ({kind}) was healed at the second attempt; the first one ended with: {error}"


def _growth(history: History) -> list[str]:
    """Return a remark for each node whose memory or data grew while it was idle. That may be a leak."""
    return [
        f"the {what} of {op.node} kept growing by {rate // 1024:,} KiB/s after the last heal, without any client"
        for op in history.non_client_events
        if op.process == f"{GROWTH}:{op.node}"
        for what, rate in history.value(op, dict[str, int]).items()
    ]
