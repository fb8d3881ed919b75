"""The checker of servers that end by themselves, or are killed by somebody else."""

from __future__ import annotations

import math
import re
import signal
from collections import defaultdict
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

import msgspec

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import how_ended, seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import END, ENDED, FINAL, LOG, RUN, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict
from kingslayer.platforms.signals import SIGHUP, SIGKILL, SIGQUIT

FROM_OUTSIDE: Final = frozenset((SIGHUP, signal.SIGINT, SIGQUIT, SIGKILL, signal.SIGTERM))
"""Signals that a server does not send itself. The kernel sends SIGKILL when the machine has no memory left."""
LOOP_ENDS: Final = 3
"""A server that crashes this many times in a healed cluster is in a crash loop."""
STOPPING: Final = (Effect.FAILS_CALLS, Effect.FAILS_DISK, Effect.LIMITS_MEMORY, Effect.SIGNALS, Effect.LOSES_SERVICE)
"""After these effects a correct server may stop in any way, also by a panic or an abort."""
BY_SIGNAL: Final = 128
"""A shell, or Java, adds this to the number of a signal to get an exit code."""


class End(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `ended`.

    Attributes:
        time_ns: when the server ended.
        code, exception: as in api.nodes.ServerEnd.
        born_ns: when it had started. None before 0.3.0, which recorded none of the following either.
        log: its last lines.
        alarm: the last alarm that it logged, such as a panic.
        shortage: an error of the machine that its last lines name.
        is_excused: whether its system says that it may end like this.
    """

    time_ns: int
    code: int
    exception: str = ""
    born_ns: int | None = None
    log: tuple[str, ...] = ()
    alarm: str = ""
    shortage: str = ""
    is_excused: bool = False

    @property
    def is_from_outside(self) -> bool:
        """Whether somebody else has killed the server."""
        return -self.code in FROM_OUTSIDE


class ServerEnds:
    """No server ends by itself, unless a fault of its own node or its design explains that.

    Detects: "server crashed": a server exited, or died of a signal such as SIGSEGV that it caused itself. "restart
    loop": a server crashed LOOP_ENDS times after all faults were gone and all nodes had served again.

    Cannot detect: a true crash where an end is excused, as below. The end of a server's child process. In runs from
    before 0.3.0, which could not state excuses: exit code 0, and a crash after the first fault or stall.

    Cost: one pass over the events that are not clients', and one over the faults for each end. For an exit without an
    error before the first fault, one over the operations.

    Why it is sound: a server has to survive what happens to its peers, its links and its clock, and a pause. It may
    stop if its disk, its memory, its data or a shared service has failed since it started, or if it got a signal. It
    may exit while it leaves or joins the cluster, or while its disk is slow. Its system can say that it stops by
    design. An end whose last lines blame the machine leaves the verdict unknown. An exit that a signal from outside may
    have caused is a remark, and death by such a signal makes the run an error. A loop does not count after damage to
    files, or while a machine stalls.
    """

    name = "server ends"

    def check(self, history: History) -> Verdict:
        """Judge every end of a server that the harness did not cause.

        Raises:
            HistoryError: an event is not about the end of a server.
        """
        disturbed = [*(fault.inject_ns for fault in history.faults), *(stall.begin_ns for stall in stalls(history))]
        first_ns = min(disturbed, default=math.inf)
        crashes: dict[str | None, list[tuple[Op, str, str]]] = defaultdict(list)
        notes: dict[tuple[str | None, int, str], list[str]] = defaultdict(list)
        results: dict[tuple[object, ...], checks.Check] = {}
        for op in history.non_client_events:
            if (op.f, op.type) != (ENDED, "ok") or (end := history.value(op, End)).is_from_outside:
                continue
            (time,) = seconds(end.time_ns)
            sentence = f"the server of {op.node} {how_ended(end.code)} at {time}, and kingslayer had not ended it"
            sentence += f": {words}" if (words := end.exception or end.alarm or " / ".join(end.log[-2:])) else ""
            if _is_crash(history, op, end, is_early=end.time_ns < first_ns):
                crashes[op.node].append((op, sentence, end.exception or end.alarm))
                continue
            if check := self._unaccused(history, op, end, sentence):
                results.setdefault((op.node, check.result, check.required, check.faults), check)
            if not (_has_fault(history, op, end.time_ns) or (check and check.is_missing)):
                notes[op.node, end.code, re.sub(r"\w*\d\w*", "#", words)].append(sentence)
        servers = len({op.node for op in history.non_client_events if op.node})
        watched = (
            checks.passed(self.name, servers=servers) if servers else checks.not_applicable(self.name, "no servers")
        )
        findings = [*map(_crashed, crashes.values()), *_loops(history)]
        reasons = [first + f" ({len(more) + 1} such ends)" * bool(more) for first, *more in notes.values()]
        return verdict_of(self.name, findings, reasons=reasons, checks=[*results.values()] or [watched])

    def _unaccused(self, history: History, op: Op, end: End, sentence: str) -> checks.Check | None:
        """Return the check for an end that is not a crash; None if the system's design or another checker covers it."""
        hits = (fault for fault in history.faults if fault.may_hit(op.node or ""))
        if faults := [fault.fault for fault in hits if _explains(fault, end, end.born_ns or 0)]:
            return checks.excused(self.name, sentence, faults)
        return of_shortage(self.name, end.shortage, sentence) if end.shortage and not end.is_excused else None


def of_shortage(name: str, shortage: str, sentence: str) -> checks.Check:
    """Return the check for an error of the machine. A busy port only delays a start, so the run is still evidence."""
    if "addr" in shortage.lower():
        return checks.gap(name, sentence)
    return checks.not_checked(name, f"the machine failed a server ({shortage}): {sentence}", Cause.ENVIRONMENT_FAILED)


def _is_crash(history: History, op: Op, end: End, *, is_early: bool) -> bool:
    """Return whether an end is an anomaly. `is_early`: no fault and no stall came before it."""
    if end.is_excused:
        return False
    if end.code and is_early and not end.shortage:
        return True
    if end.born_ns is None or end.shortage or end.code - BY_SIGNAL in FROM_OUTSIDE:
        return False
    if any(_explains(fault, end, end.born_ns) for fault in history.faults if fault.may_hit(op.node or "")):
        return False
    lines = (each.value for each in history.non_client_events if (each.f, each.node) == (LOG, op.node))
    if end.alarm and any(isinstance(line, dict) and line.get("line") == end.alarm for line in lines):
        return False  # the checker of logs judges the alarm, which says more
    return bool(end.code) or not (_was_interrupted(history) or _has_left_a_daemon(history, op, end))


def _explains(fault: FaultWindow, end: End, born_ns: int) -> bool:
    """Return whether a fault on the node of a server explains its end."""
    if end.time_ns < fault.inject_ns:
        return False
    is_active = not fault.gone or end.time_ns <= (fault.end_ns or 0)
    has_met = is_active or born_ns <= (fault.heal_ns or 0)  # a server that the heal has started has not
    if fault.has(Effect.LOSES_SERVICE) and end.code == -signal.SIGSEGV:
        return False
    if has_met and any(map(fault.has, (*STOPPING, Effect.DAMAGES_DATA))):
        return True
    return end.code >= 0 and is_active and (fault.has(Effect.REPLACES_NODE) or fault.has(Effect.SLOWS_DISK))


def _was_interrupted(history: History) -> bool:
    """Return whether a signal stopped the run. It may have reached the servers, which then exit without an error."""
    return any((op.process, op.f, op.type) == (RUN, END, "info") for op in history.non_client_events)


def _has_left_a_daemon(history: History, op: Op, end: End) -> bool:
    """Return whether the node answered after the end and before any fault. Then only a start script has ended."""
    first_ns = min((fault.inject_ns for fault in history.faults), default=math.inf)
    early = takewhile(lambda each: each.begin_ns < first_ns, history.operations())
    return any(each.answer and each.invocation.node == op.node and each.begin_ns > end.time_ns for each in early)


def _crashed(crashes: list[tuple[Op, str, str]]) -> Finding:
    (op, sentence, logged), *others = crashes
    sentence += f" (the first of {len(crashes)} such ends)" if others else ""
    return Finding("server crashed", sentence, (op,), logged=logged)


def _loops(history: History) -> Iterator[Finding]:
    events = history.non_client_events
    final = next((op for op in events if (op.process, op.f, op.type) == (RUN, FINAL, "invoke")), None)
    if final is None or not isinstance(final.value, dict) or final.value.get("late"):
        return
    if any(fault.has(Effect.DAMAGES_DATA) or not fault.gone for fault in history.faults):
        return
    quiet_ns = max([final.time, *(stall.end_ns for stall in stalls(history))])
    crashes = defaultdict(list)
    for op in (op for op in events if (op.f, op.type) == (ENDED, "ok")):
        if (end := history.value(op, End)).code and not end.is_from_outside and end.time_ns > quiet_ns:
            crashes[op.node].append(op)
    for node, ops in crashes.items():
        if len(ops) >= LOOP_ENDS:
            sentence = (
                f"all faults were gone and all nodes served at {seconds(final.time)[0]}; after that, the server of "
                f"{node} crashed {len(ops)} times in a row"
            )
            yield Finding("restart loop", sentence, tuple(ops))


def _has_fault(history: History, op: Op, time_ns: int) -> bool:
    """Return whether a fault was active at this time that may have hit the node."""
    return any(
        fault.inject_ns <= time_ns
        and (fault.end_ns is None or time_ns <= fault.end_ns)
        and fault.may_hit(op.node or "")
        for fault in history.faults
    )


def interference(history: History) -> list[str]:
    """Return a sentence for each server or machine that something other than the harness has ended.

    Raises:
        HistoryError: an event is not about the end of a server.
    """
    events = [op for op in history.non_client_events if op.f == ENDED]
    ends = [(op.node, history.value(op, End)) for op in events if op.type == "ok"]
    gone = [f"the machine of a node failed during the run: {op.error}" for op in events if op.type == "info"]
    return gone + [
        f"the server of {node} {how_ended(end.code)} at {seconds(end.time_ns)[0]}, and not by kingslayer: find out "
        "what did it (the kernel does, when the machine has no memory left), and repeat the run"
        for node, end in ends
        if end.is_from_outside
    ]
