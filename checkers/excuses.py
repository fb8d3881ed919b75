"""The table of excuses: the faults and declarations that make a symptom no anomaly.

A checker describes what it saw as a Symptom, and this table may excuse it. A fault excuses only the nodes that it hit.
docs/reference/checks.md lists the table.

Checkers also allow for faults by their own rules, which are not in this table. For example, a lease may expire late
after a fault or a stall. Each checker's docstring has these rules under "Why it is sound".
"""

from __future__ import annotations

from collections.abc import Hashable
from enum import Enum
from typing import Final, NamedTuple

from kingslayer.checkers.every_run.crashes import Crash
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.imposed import imposed_on
from kingslayer.history.causes import Cause
from kingslayer.history.effects import LEAVES_DAMAGE, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import GIVES
from kingslayer.primitives import roles
from kingslayer.primitives.operation import Role
from kingslayer.units import SECOND_NS

REMAINS_S: Final = 10
"""How long after a heal a server may still meet the fault's remains, such as the dead connections in its pool."""
_CHANGES: Final = (*GIVES, "cas", *roles.with_role(Role.TAKE, roles.HOLDS), "transfer", "txn")


class SymptomKind(Enum):
    """A kind of symptom that has an excuse. The value is the name of its check, and its description in the manual."""

    EXIT = "server ends", "an exit"
    ABORT = "server ends", "an abort"
    TRAP = "server ends", "a bus error or an illegal instruction"
    SEGFAULT = "server ends", "a segmentation fault, a nil pointer or an arithmetic exception"
    MISTAKE = "server ends, log patterns", "another programming error, or a failed assertion"
    KILLED_CHILD = "server ends", "a start script that reports a signal, such as exit code 137"
    STEP_DOWN = "server ends", "the exit of an orchestrator's replaced leader, during or soon after a fault"
    DECLARED_END = "server ends", "an end that `stops_by_design` or `log_excuses` allows"
    BUSY_PORT = "server ends, log patterns", "a busy port, if the server has not served since its start"
    PANIC = "log patterns", "a panic that the server has asked for, or an error that it has not caught"
    OWN_PATTERN = "log patterns", "a line that matches the system's `log_patterns`"
    DECLARED_LINE = "log patterns", "a line that matches `log_excuses`, or a child in `children_may_crash`"
    LOWER_TERM = "single leader", "a node that reports a lower term than before"
    FORGOTTEN_TERM = "single leader", "a node that reports a term below one in which it led"
    LAG = "catch-up", "a replica that stays behind"
    NO_DIGEST = "divergence", "a replica that gives no digest"
    NO_ANSWERS = "recovery", "a node that is ready, but answers no client"
    ASKED_DIGEST = "divergence", "a different answer to `[digest]` during the run"
    LOGGED_DIGEST = "divergence", "a different digest in the log"
    TAKEN_TASK = "delivery", "a missing task that a claim of unknown outcome may have used up"
    LATE_RELEASE = "one holder, claims", "a second holder after a late release or failure of unknown outcome"


class Window(Enum):
    """When a fault excuses a symptom. The value is the description in the manual."""

    ACTIVE = "until the heal"
    SAME_PROCESS = "until the heal, and afterwards until the server restarts"
    SURVIVOR = "if the server outlived the heal, until it restarts"
    LATER = "for the rest of the run"


class Excuse(NamedTuple):
    """One row of the table. Without `effects`, it needs no fault, and holds on all nodes at all times.

    Attributes:
        ends_with_recovery: it no longer holds once the node has stored something, REMAINS_S or more after the heal.
        name: what the row of a promise calls an excuse that needs no fault.
    """

    effects: tuple[Effect, ...]
    window: Window | None
    kinds: tuple[SymptomKind, ...]
    why: str
    ends_with_recovery: bool = False
    name: str = ""


_DELIBERATE_STOPS: Final = (SymptomKind.EXIT, SymptomKind.ABORT, SymptomKind.PANIC)
_ANY_STOP: Final = (*_DELIBERATE_STOPS, SymptomKind.TRAP, SymptomKind.SEGFAULT, SymptomKind.MISTAKE)

EXCUSES: Final = (
    Excuse(
        (Effect.FAILS_CALLS, Effect.DAMAGES_DATA),
        Window.SAME_PROCESS,
        (*_ANY_STOP, SymptomKind.OWN_PATTERN),
        "a server may stop in any way after an I/O error, or on damaged files",
    ),
    Excuse(
        (Effect.FAILS_DISK, Effect.LIMITS_MEMORY, Effect.SIGNALS),
        Window.SAME_PROCESS,
        _ANY_STOP,
        "a server may stop in any way after a failed disk, a memory limit or a signal",
        ends_with_recovery=True,
    ),
    Excuse(
        (Effect.LOSES_SERVICE, Effect.LOSES_LEASE),
        Window.SAME_PROCESS,
        _DELIBERATE_STOPS,
        "a server may stop on purpose after it has lost a shared service, or its lease there",
        ends_with_recovery=True,
    ),
    Excuse(
        (Effect.REPLACES_NODE,),
        Window.ACTIVE,
        (SymptomKind.EXIT,),
        "a server may exit while it leaves or joins the cluster",
    ),
    Excuse(
        (Effect.RESTARTS,), Window.ACTIVE, (SymptomKind.KILLED_CHILD,), "the fault may have killed the script's child"
    ),
    Excuse(
        (Effect.RESTARTS,), Window.ACTIVE, (SymptomKind.LOWER_TERM,), "the higher term may not have been on disk yet"
    ),
    Excuse(
        (Effect.REPLACES_NODE, Effect.DAMAGES_DATA),
        Window.ACTIVE,
        (SymptomKind.FORGOTTEN_TERM,),
        "the node has lost its data",
    ),
    Excuse(
        (Effect.RESTARTS,), Window.LATER, (SymptomKind.BUSY_PORT,), "the previous server may still have had the port"
    ),
    Excuse(
        (Effect.FAILS_CALLS, Effect.LIMITS_MEMORY, Effect.LOSES_SERVICE),
        Window.SAME_PROCESS,
        (SymptomKind.LAG, SymptomKind.NO_DIGEST),
        "a server may refuse to write until it is restarted",
    ),
    Excuse(
        (Effect.FAILS_DISK,),
        Window.SURVIVOR,
        (SymptomKind.LAG, SymptomKind.NO_DIGEST),
        "a server may need a restart after a full disk",
    ),
    Excuse(
        (Effect.REPLACES_NODE,),
        Window.LATER,
        (SymptomKind.NO_ANSWERS, SymptomKind.NO_DIGEST),
        "a new member may be a learner",
        ends_with_recovery=True,
    ),
    Excuse(
        (Effect.DAMAGES_DATA,),
        Window.LATER,
        (SymptomKind.ASKED_DIGEST, SymptomKind.LOGGED_DIGEST),
        "the server may have run on damaged files",
    ),
    Excuse((Effect.HOLDS_THREADS,), Window.ACTIVE, (SymptomKind.ASKED_DIGEST,), "a change may be half applied"),
    Excuse((), None, (SymptomKind.STEP_DOWN,), "a leader may exit when it has lost its lease", name="a lost lease"),
    Excuse(
        (),
        None,
        (SymptomKind.DECLARED_END, SymptomKind.DECLARED_LINE),
        "the system declares it harmless",
        name="`stops_by_design`, `log_excuses` or `children_may_crash`",
    ),
    Excuse(
        (),
        None,
        (SymptomKind.TAKEN_TASK,),
        "the description declares that, by at-most-once delivery, `attempts_max`, or claims that outlast the run",
    ),
    Excuse(
        (),
        None,
        (SymptomKind.LATE_RELEASE,),
        "without `checks_owner=True` or `fenced_reports`, a late call may end another hold",
    ),
)


class Symptom(NamedTuple):
    """Something bad that a checker saw. It is excused, undecided or an anomaly; see `symptoms.judged`.

    Attributes:
        seen: the observation, as a sentence without a guess about its cause.
        finding: the anomaly that it is, unless something excuses it or `doubt` is set.
        doubt: why the history does not prove the anomaly; empty if it does.
        cause: the same for programs.
        kinds: by these the table is searched.
        nodes: it is excused if the table excuses any of these.
        begin_ns, end_ns: it happened at some moment between these.
        born_ns: when the server process had started.
        line: for a line of a log, ("node/log", offset). A line has no time, so its offset places it among the faults.
        bug: anomalies with the same value are reported as one.
        crash: what identifies it, if it is a server's end or an alarm.
    """

    seen: str
    finding: Finding | None = None
    doubt: str = ""
    cause: Cause = Cause.UNDECIDED
    kinds: tuple[SymptomKind, ...] = ()
    nodes: tuple[str, ...] = ()
    begin_ns: int = 0
    end_ns: int = NEVER_COMPLETES
    born_ns: int = NEVER_COMPLETES
    line: tuple[str, int] | None = None
    bug: Hashable = None
    crash: Crash | None = None

    @property
    def why_undecided(self) -> str:
        """What was seen, and why that is no proof."""
        return f"{self.seen}. That is no proof: {self.doubt}"


def excuse_for(history: History, symptom: Symptom) -> tuple[Excuse, FaultWindow | None] | None:
    """Return the first row of the table that excuses a symptom, with its fault if it needs one."""
    for excuse in EXCUSES:
        if not any(kind in excuse.kinds for kind in symptom.kinds):
            continue
        if not excuse.effects:
            return excuse, None
        # A start by the supervisor explains what a restart does to a server, but never the end of one.
        is_about_end = SymptomKind.KILLED_CHILD in excuse.kinds
        for fault in imposed_on(history) if is_about_end else history.faults_and_restarts:
            is_hit = any(fault.may_affect(node, effect) for node in symptom.nodes for effect in excuse.effects)
            if excuse.effects == (Effect.RESTARTS,):  # a change of members also restarts other members that crash
                is_hit = is_hit or any(node in fault.healed.get("crashed", ()) for node in symptom.nodes)
            # Each later start meets the same damaged files.
            is_lasting = Effect.DAMAGES_DATA in excuse.effects and fault.params.get(LEAVES_DAMAGE)
            if not (is_hit and _is_within(Window.LATER if is_lasting else excuse.window, fault, symptom)):
                continue
            if Effect.LOSES_LEASE in excuse.effects and _is_crash_with_lease(fault, symptom):
                continue
            if SymptomKind.EXIT in excuse.kinds and fault.params.get("must_stay_up"):
                continue
            # A full disk makes calls fail, and raises SIGBUS in a mapped file. It leads no pointer astray.
            if SymptomKind.SEGFAULT in symptom.kinds and _fills_disk(fault):
                continue
            if excuse.ends_with_recovery and _has_recovered(history, fault, symptom):
                continue
            return excuse, fault
    return None


def _is_crash_with_lease(fault: FaultWindow, symptom: Symptom) -> bool:
    """Return whether a leader has panicked or aborted under a wrong clock or a brief pause, which may end no lease."""
    if fault.has(Effect.LOSES_SERVICE) or SymptomKind.EXIT in symptom.kinds:
        return False
    is_brief = (fault.heal_ns or NEVER_COMPLETES) - fault.inject_ns < SECOND_NS  # no store has shorter leases
    return is_brief or fault.has(Effect.SKEWS_CLOCKS)


def _fills_disk(fault: FaultWindow) -> bool:
    return fault.kind == "disk" and fault.params.get("trouble") == "full"


def must_outlive(history: History, node: str | None, shortage: str, *, is_segfault: bool = False) -> bool:
    """Return whether an error of the machine is a full disk that a fault made, and that does not explain a crash."""
    if shortage.lower() != "no space left":
        return False
    faults = (fault for fault in history.faults_and_restarts if fault.may_hit(node or ""))
    return any(fault.params.get("must_stay_up") or (is_segfault and _fills_disk(fault)) for fault in faults)


def born_ns(history: History, node: str, at_ns: int) -> int:
    """Return when the last fault before `at_ns` that killed a node's server started it again; 0 if there was none."""
    kills = (fault for fault in history.faults_and_restarts if fault.has(Effect.KILLS) and fault.may_hit(node))
    return max((fault.heal_ns or 0 for fault in kills if fault.verified and fault.inject_ns < at_ns), default=0)


def _has_recovered(history: History, fault: FaultWindow, symptom: Symptom) -> bool:
    """Return whether the symptom's node acknowledged a change long after the heal, and before the symptom."""
    if not fault.gone or fault.end_ns is None:
        return False

    settled_ns = fault.end_ns + REMAINS_S * SECOND_NS
    if symptom.begin_ns <= settled_ns:
        return False
    for change in history.operations(_CHANGES):
        is_between = settled_ns <= change.begin_ns and change.end_ns < symptom.begin_ns
        if change.answer and is_between and change.invocation.node in symptom.nodes:
            return True
    return False


def _is_within(window: Window | None, fault: FaultWindow, symptom: Symptom) -> bool:
    """Return whether a symptom may lie in a fault's window.

    A line of a log has no time. Its offset is compared with the sizes of that log before and after the fault.
    """
    if window is Window.SURVIVOR:
        has_survived = any(node in fault.healed.get("survivors", ()) for node in symptom.nodes)
        return has_survived and _is_within(Window.SAME_PROCESS, fault, symptom)

    if symptom.line:
        log, offset = symptom.line
        has_begun = fault.sizes_before.get(log, 0) <= offset
        is_active = not fault.gone
        if log in fault.sizes_after:  # the heal has restarted the server there
            return has_begun and (offset < fault.sizes_after[log] or window is Window.LATER)
    else:
        has_begun = fault.inject_ns <= symptom.end_ns
        is_active = not fault.gone or symptom.begin_ns <= (fault.end_ns or 0)

    is_same_process = window is Window.SAME_PROCESS and symptom.born_ns <= (fault.heal_ns or 0)
    return has_begun and (is_active or is_same_process or window is Window.LATER)
