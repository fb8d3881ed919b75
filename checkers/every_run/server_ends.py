"""The checker of servers that end by themselves, or are killed by somebody else.

A negative exit code is the number of the signal that killed the server.

Each end is a symptom, which a fault may excuse; see excuses.py.
"""

from __future__ import annotations

import signal
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

import msgspec

from kingslayer.checkers.elections.step_downs import successor_of
from kingslayer.checkers.every_run.crashes import Crash, cause_in, report_in, report_text, trace_text
from kingslayer.checkers.every_run.mistakes import is_failed_assertion, is_mistake, is_segfault
from kingslayer.checkers.excuses import Symptom, SymptomKind, excuse_for, must_outlive
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.imposed import imposed_on
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import how_ended, seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import END, ENDED, FINAL, LOG, READY, RESTARTED, RUN, STATUS, Op
from kingslayer.history.stalls import stalls, unstalled_parts
from kingslayer.history.verdict import Verdict
from kingslayer.platforms.signals import SIGHUP, SIGKILL, SIGQUIT, Signals

CRASH: Final = "server crashed"
FROM_OUTSIDE: Final = frozenset((SIGHUP, signal.SIGINT, SIGQUIT, SIGKILL, signal.SIGTERM))
"""Signals that a server does not send itself. The kernel sends SIGKILL when the machine has no memory left."""
LOOP_ENDS: Final = 3
"""A server that crashes this many times in a healed cluster is in a crash loop."""
CRASH_SIGNALS: Final = (Signals.SIGSEGV, Signals.SIGBUS, Signals.SIGILL, Signals.SIGFPE)
BY_SIGNAL: Final = 128
"""A shell, or Java, adds this to the number of a signal to get an exit code."""


class EndedEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The value of an event `ended`.

    Attributes:
        time_ns: when the server ended.
        code, exception: as in api.nodes.ServerEnd.
        born_ns: when it had started.
        has_details: False if the run recorded neither that time nor any of the following.
        log: its last lines.
        alarm: the last alarm that it logged and that may have ended it, such as a panic.
        shortage: an error of the machine that its last lines name.
        is_excused: whether its system says that it may end like this.
        error: its last error line, which may be empty. None beside an alarm or an exception, or if not recorded.
        place: the function that raised that error.
        trace: its native frames, or the trace of its alarm; see Crash.
        error_trace: the frames of that error, in a language that has no native frames.
        position: as in Crash.
        report: without any frames, its last lines that are no routine messages.
        mistake: the line of a programming error that it has not handled, unless `exception` or `alarm` has it.
    """

    time_ns: int
    code: int
    exception: str = ""
    born_ns: int
    has_details: bool = True
    log: tuple[str, ...] = ()
    alarm: str = ""
    shortage: str = ""
    is_excused: bool = False
    error: str | None = None
    place: str = ""
    trace: tuple[str, ...] = ()
    error_trace: tuple[str, ...] = ()
    position: str = ""
    report: tuple[str, ...] = ()
    mistake: str = ""

    @property
    def crash(self) -> Crash:
        """What identifies this end. It is empty for a plain exit whose last error is not recorded."""
        if self.exception or self.alarm:
            return Crash.of_line(self.exception or self.alarm, self.trace, self.position)
        if self.error is None:
            return Crash()
        if self.trace:  # the last error may have nothing to do with a segmentation fault
            return Crash(how_ended(self.code), self.trace)
        cause = f"{how_ended(self.code)}: {cause_in(self.error) or 'no error was logged'}"
        place_alone = (self.place,) if self.place and not self.position else ()
        if self.error_trace or self.place or self.position:
            return Crash(cause, self.error_trace or place_alone, self.position)
        return Crash(cause, last_lines=(*report_in(self.report), how_ended(self.code)))

    @property
    def is_by_mistake(self) -> bool:
        """Whether a programming error or a failed assertion has ended the server."""
        return bool(self.mistake) or is_mistake(self.exception or self.alarm)

    @property
    def kind(self) -> SymptomKind:
        """What this end is in the table of excuses."""
        by_code = kind_of_code(self.code)
        # Redis before 6.2 ends a failed assertion with a segmentation fault.
        has_faulted = by_code is SymptomKind.SEGFAULT and not is_failed_assertion(self.alarm)
        if has_faulted or is_segfault(self.alarm):
            return SymptomKind.SEGFAULT
        return SymptomKind.MISTAKE if self.is_by_mistake else by_code

    @property
    def is_from_outside(self) -> bool:
        """Whether somebody else has killed the server."""
        return -self.code in FROM_OUTSIDE


class ServerEnds:
    """No server ends by itself, unless the table of excuses explains that.

    Detects: "server crashed": a server exited, or died of a signal such as SIGSEGV that it caused itself. "restart
    loop": a server crashed LOOP_ENDS times after all faults were gone and all nodes had served again.

    Cannot detect: a true crash where an end is excused. A child's crash is for the checker of log patterns.

    Cost: one pass over the events that are not clients', and one over the faults for each end. For an exit without an
    error or with a busy port, one over the operations.

    Why it is sound: a server has to survive what happens to its peers, its links and its clock, and a pause. An end is
    undecided if its last lines blame the machine, or if a signal from outside may have caused it. Death by such a
    signal makes the run an error. A loop does not count while a machine stalls.
    """

    name = "server ends"

    def check(self, history: History) -> Verdict:
        """Judge every end of a server that the harness did not cause.

        Raises:
            HistoryError: an event is not about the end of a server.
        """
        symptoms = self.symptoms(history)
        server_count = len({op.node for op in history.non_client_events if op.node})
        coverage_checks = [] if server_count else [checks.not_applicable(self.name, "no servers")]
        situations = {"servers": server_count} if server_count else None
        return judged(self.name, history, symptoms, situations, found=_loops(history), others=coverage_checks)

    def symptoms(self, history: History) -> list[Symptom]:
        """Return the ends that this checker judges, whether or not something excuses them."""
        return [_symptom(history, op, end) for op, end in ends_in(history) if _is_symptom(history, op, end)]


def ends_in(history: History) -> list[tuple[Op, EndedEvent]]:
    """Return each end of a server that the harness did not cause, with its event."""
    events = (op for op in history.non_client_events if (op.f, op.type) == (ENDED, "ok"))
    return [(op, history.value(op, EndedEvent)) for op in events]


def is_accused(history: History, op: Op, end: EndedEvent) -> bool:
    """Return whether an end is an anomaly, or follows an alarm that is judged in its place."""
    symptom = _symptom(history, op, end)
    return bool(end.code) and not (end.is_from_outside or symptom.doubt or excuse_for(history, symptom))


def is_busy_port(shortage: str) -> bool:
    """Return whether an error of the machine says that an address is in use.

    The short text matches both "address already in use" and EADDRINUSE.
    """
    return "addr" in shortage.lower()


def _is_symptom(history: History, op: Op, end: EndedEvent) -> bool:
    """Return False if another check judges an end, or if only a start script has ended and left its server running."""
    lines = (event.value for event in history.non_client_events if (event.f, event.node) == (LOG, op.node))
    logged = (line.get("line") for line in lines if isinstance(line, dict) and not line.get("is_excused"))
    if end.is_from_outside:  # `interference` reports it
        return False
    is_after_trouble = _first_trouble_ns(history) <= end.time_ns
    # A server may survive a panic, which a fault excuses, and die of a segmentation fault later.
    is_told_by_alarm = bool(end.alarm) and (end.kind is not SymptomKind.SEGFAULT or is_segfault(end.alarm))
    if is_after_trouble and is_told_by_alarm and end.alarm in logged:  # the checker of log patterns reports it
        return False
    restarts = (event for event in history.non_client_events if (event.f, event.node) == (RESTARTED, op.node))
    if end.code or any(restart.time >= end.time_ns for restart in restarts):
        return True

    # If the node still answered before anybody could restart it, then only its start script has exited.
    first_fault_ns = min((fault.inject_ns for fault in imposed_on(history)), default=NEVER_COMPLETES)
    return not _has_answered(history, op.node, end.time_ns, first_fault_ns)


def signal_of(code: int) -> int:
    """Return the signal that an exit code stands for. The result is not positive for a code up to BY_SIGNAL."""
    return -code if code < 0 else code - BY_SIGNAL


def kind_of_code(code: int) -> SymptomKind:
    """Return what the table of excuses calls an end with this exit code."""
    number = signal_of(code)
    if number in (Signals.SIGBUS, Signals.SIGILL):  # some compilers abort with an illegal instruction
        return SymptomKind.TRAP
    if number in CRASH_SIGNALS:
        return SymptomKind.SEGFAULT
    return SymptomKind.EXIT if code >= 0 else SymptomKind.ABORT


def _is_machines_fault(history: History, node: str | None, end: EndedEvent) -> bool:
    """Return whether an error of the machine in a server's last lines may have caused its end."""
    if not is_busy_port(end.shortage):
        has_faulted = end.kind is SymptomKind.SEGFAULT
        return bool(end.shortage) and not must_outlive(history, node, end.shortage, is_segfault=has_faulted)
    # A busy port keeps a server from starting. It explains no segmentation fault, and no end after it has served.
    is_by_crash_signal = kind_of_code(end.code) in (SymptomKind.SEGFAULT, SymptomKind.TRAP)
    return not is_by_crash_signal and not _has_served(history, node, end.born_ns, end.time_ns)


def _symptom(history: History, op: Op, end: EndedEvent) -> Symptom:
    """Return a server's end as a symptom. It is undecided if the machine or a signal from outside may be the cause."""
    seen = (
        f"the server of {op.node} {how_ended(end.code)} at {seconds(end.time_ns)[0]}, and kingslayer had not ended it"
    )
    seen += _last_words(end)
    if end.mistake and end.error and end.mistake not in seen and end.mistake != end.error:
        seen += f"; it had not handled {end.mistake}"
    kinds = [end.kind]
    if end.is_excused:
        kinds.append(SymptomKind.DECLARED_END)
    if end.kind is SymptomKind.EXIT and (successor := successor_of(history, op.node or "", end.born_ns, end.time_ns)):
        kinds.append(SymptomKind.STEP_DOWN)
        of_its_life = (fault for fault in imposed_on(history) if end.born_ns < (fault.heal_ns or NEVER_COMPLETES))
        if not any(fault.may_hit(op.node or "") and fault.inject_ns < end.time_ns for fault in of_its_life):
            seen += f". No fault had hit it, so {successor} may have taken its lease early"

    doubt = ""
    cause = Cause.ENVIRONMENT_FAILED
    if _is_machines_fault(history, op.node, end):
        doubt = f"the machine failed the server ({end.shortage})"
        if is_busy_port(end.shortage):
            kinds.append(SymptomKind.BUSY_PORT)
    elif end.code - BY_SIGNAL in FROM_OUTSIDE:
        doubt = "this exit code may stand for a signal from outside"
        kinds.append(SymptomKind.KILLED_CHILD)
    elif not end.has_details and (not end.code or _first_trouble_ns(history) <= end.time_ns):
        doubt = "the run did not record what may excuse an end"
        cause = Cause.UNDECIDED
    elif not end.code and any((event.f, event.type) == (END, "info") for event in history.non_client_events):
        doubt = "the signal that stopped the run may have reached the server"
        cause = Cause.INTERRUPTED

    # The ends of one node by the same crash are reported as one.
    crash = end.crash if end.crash.cause else Crash(cause_in("".join(end.log[-1:])))
    bug = op.node, end.code, crash.last_lines or crash
    finding = Finding(CRASH, seen, (op,), logged=end.exception or end.alarm)
    return Symptom(
        seen,
        finding,
        doubt,
        cause,
        tuple(kinds),
        nodes=(op.node or "",),
        begin_ns=end.time_ns,
        end_ns=end.time_ns,
        born_ns=end.born_ns,
        bug=bug,
        crash=crash,
    )


def _last_words(end: EndedEvent) -> str:
    """Return the end of the sentence about a crash, which quotes what identifies it."""
    if end.error is not None and end.trace:
        # A server says why it aborts or exits. A line before a segmentation fault is about something else.
        has_said_why = end.error and kind_of_code(end.code) in (SymptomKind.EXIT, SymptomKind.ABORT)
        last_error = f"; its last error was: {end.error}" if has_said_why else ""
        return f": it crashed in {trace_text(end.trace)}{last_error}"

    line = end.exception or end.alarm or report_text(end.report) or end.error or " / ".join(end.log[-2:])
    where = trace_text(end.trace or end.error_trace) or end.position or end.place
    if where:
        line += f" (in {where})"
    return f": {line}" if line else ""


def _first_trouble_ns(history: History) -> int:
    """Return when the first fault or stall began."""
    begins = [*(fault.inject_ns for fault in imposed_on(history)), *(stall.begin_ns for stall in stalls(history))]
    return min(begins, default=NEVER_COMPLETES)


def _has_served(history: History, node: str | None, begin_ns: int, end_ns: int) -> bool:
    """Return whether a node was ready, reported its status or answered a client between two times."""
    answers = (op for op in history.non_client_events if op.f in (READY, STATUS) and (op.node, op.type) == (node, "ok"))
    return any(begin_ns < op.time < end_ns for op in answers) or _has_answered(history, node, begin_ns, end_ns)


def _has_answered(history: History, node: str | None, begin_ns: int, end_ns: int) -> bool:
    """Return whether a node answered a client's request that was sent between two times."""
    return any(
        op.answer and op.invocation.node == node and begin_ns < op.begin_ns < end_ns for op in history.operations()
    )


def _loops(history: History) -> Iterator[Finding]:
    """Yield an anomaly for each server that kept crashing after all faults were gone and all nodes had served."""
    events = history.non_client_events
    final = next((op for op in events if (op.process, op.f, op.type) == (RUN, FINAL, "invoke")), None)
    # This event follows the last heal, and lists as "late" the nodes that did not serve by then.
    if final is None or not isinstance(final.value, dict) or final.value.get("late"):
        return
    if not all(fault.gone for fault in history.faults):
        return

    quiet_parts = unstalled_parts(history, final.time, NEVER_COMPLETES)
    crashes = defaultdict(list)
    for op in (op for op in events if (op.f, op.type) == (ENDED, "ok")):
        end = history.value(op, EndedEvent)
        has_crashed = end.code and not end.is_from_outside
        for since_ns, until_ns in quiet_parts:
            if has_crashed and since_ns < end.time_ns <= until_ns:
                crashes[op.node, since_ns].append(op)

    for (node, _), ops in crashes.items():
        if len(ops) >= LOOP_ENDS:
            sentence = (
                f"all faults were gone and all nodes served at {seconds(final.time)[0]}; after that, the server of "
                f"{node} crashed {len(ops)} times in a row"
            )
            yield Finding("restart loop", sentence, tuple(ops))


def interference(history: History) -> list[str]:
    """Return a sentence for each server or machine that something other than the harness has ended.

    Raises:
        HistoryError: an event is not about the end of a server.
    """
    events = [op for op in history.non_client_events if op.f == ENDED]
    ends = [(op.node, history.value(op, EndedEvent)) for op in events if op.type == "ok"]
    gone = [f"the machine of a node failed during the run: {op.error}" for op in events if op.type == "info"]
    return gone + [
        f"the server of {node} {how_ended(end.code)} at {seconds(end.time_ns)[0]}, and not by kingslayer: find out "
        "what did it (the kernel does, when the machine has no memory left), and repeat the run"
        for node, end in ends
        if end.is_from_outside
    ]
