"""The verdict of a checker, and the summary of a run that is stored and printed."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, Literal

import msgspec

from kingslayer.history.causes import Cause, Problem, gravest
from kingslayer.history.checks import Check, ExcusedCrash
from kingslayer.history.checks import Status as Status
from kingslayer.history.evidence import Contradictions, Evidence, merged
from kingslayer.history.traffic import Message, Statistics


class Link(msgspec.Struct, frozen=True):
    """Why one operation must have come before another one.

    Attributes:
        source, target: indexes of their invocations.
        reason: the words that stand between the two, such as "read x before the write of".
        because: the same as a sentence, with the processes and values.
    """

    source: int
    target: int
    reason: str
    because: str = ""


class Blame(msgspec.Struct, frozen=True, omit_defaults=True):
    """The operation whose answer contradicts the other operations of a witness.

    Attributes:
        event: index of one of its events.
        got: what it saw, as text; empty if that is not a single value.
        expected: the newest value that the witness shows before it began, as text; empty if there is none.
        why: what is wrong with its answer, as a short sentence; it may be empty.
    """

    event: int
    got: str = ""
    expected: str = ""
    why: str = ""


class Held(msgspec.Struct, frozen=True, omit_defaults=True):
    """The time in which a client certainly held a lock, a lease or a leadership.

    Attributes:
        event: index of the invocation that got it or renewed it.
        what: the words for it, such as "holds the lock".
        begin_ns, end_ns: since the start of the run.
        is_given_up: `end_ns` is when somebody asked to end it, before its time to live was over.
    """

    event: int
    what: str
    begin_ns: int
    end_ns: int
    is_given_up: bool = False


LATE: Final = "late "
"""Begins the name of a request about a hold that had ended or expired."""


class Premise(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a proof takes for granted: that the service used none of some freedoms between two times.

    Attributes:
        made_ns: when the request was sent that made the state on which the proof rests.
        seen_ns: when an answer first contradicted that state. No later fault can be the cause.
        freedoms: values of `Freedom`.
        despite: the numbers of the faults in that time that cannot have this effect.
    """

    made_ns: int
    seen_ns: int
    freedoms: tuple[str, ...]
    despite: tuple[int, ...] = ()


class Circumstances(msgspec.Struct, frozen=True, omit_defaults=True):
    """What happened before an anomaly. None of it need be the cause. The latest fault comes first.

    Attributes:
        life_cycles: the late or repeated calls on its key, such as "release when finished".
        faults: the families of the faults that may have changed the state of its premise.
        earlier_faults: the families of all faults up to the end of its proof.
        requests: what the holders of its key sent, such as "extend" and "late release".
        blamed: the numbers of the faults at which a freedom would explain it.
        occasions: the words that mean any of its `faults` after `under`.
        earlier_occasions: the same for its `earlier_faults`.
    """

    life_cycles: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    earlier_faults: tuple[str, ...] = ()
    requests: tuple[str, ...] = ()
    blamed: tuple[int, ...] = ()
    occasions: tuple[str, ...] = ()
    earlier_occasions: tuple[str, ...] = ()


class Anomaly(msgspec.Struct, frozen=True, kw_only=True):
    """One broken promise.

    Attributes:
        checker: name of the checker that found it.
        kind: name of the anomaly, such as "stale read".
        summary: a sentence: who saw what, when, and why that is impossible.
        witness: the indexes of the few events that prove it. Negative indexes stand for initial values (`--initial`).
        key: the key on which it happened, if it is about one key.
        file: the file that holds the events; only if several files were checked together.
        cycle: if the operations depend on each other in a cycle, the steps of that cycle.
        blame: the wrong operation. Without it, that is the operation of the witness that ended last.
        holds: who certainly held what, if the proof rests on that.
        messages: in a Maelstrom test: the messages that led to it.
        logged: for a panic or the like: the line in the server's log.
        place: the function that logged that line.
        promise: the name of the promise that it breaks, where its kind does not tell.
        circumstances: the requests and the faults around it.
        ttl_limit_s: the measured limit on the time to live, if that is the cause. No fault is a suspect then.
        premise: [What a weaker design may do at a fault](checks.md#what-a-withdrawal-covers) that would void the proof,
            and between which times.
        contradicts: the promises whose sentences the answers on its key contradict.
    """

    checker: str
    kind: str
    summary: str
    witness: tuple[int, ...] = ()
    key: Any = None
    file: str | msgspec.UnsetType = msgspec.UNSET
    cycle: tuple[Link, ...] | msgspec.UnsetType = msgspec.UNSET
    blame: Blame | msgspec.UnsetType = msgspec.UNSET
    holds: tuple[Held, ...] | msgspec.UnsetType = msgspec.UNSET
    messages: tuple[Message, ...] | msgspec.UnsetType = msgspec.UNSET
    logged: str | msgspec.UnsetType = msgspec.UNSET
    place: str | msgspec.UnsetType = msgspec.UNSET
    promise: str | msgspec.UnsetType = msgspec.UNSET
    circumstances: Circumstances | msgspec.UnsetType = msgspec.UNSET
    ttl_limit_s: float | msgspec.UnsetType = msgspec.UNSET
    premise: Premise | msgspec.UnsetType = msgspec.UNSET
    contradicts: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict of one checker, or of several together.

    Attributes:
        status: valid, invalid or unknown.
        anomalies: at least one when invalid, none otherwise.
        engine: name of the algorithm that decided.
        proved: what holds for every operation when the status is valid, in sentences; empty otherwise.
        reasons: why the status is unknown, and notes on other verdicts.
        cause: why the status is unknown. None stands for Cause.UNDECIDED.
        checks: what was checked, excused or left out.
        situations: how often each situation occurred in which the checker could have failed, such as
            {"contended_requests": 40}. A run is not valid without the first one, and names any other that it missed.
            With neither checks nor situations, the checker is one check of all operations.
        unreported: further anomalies, which look like repetitions of the reported ones.
        contradictions: by promise, what the checker saw that contradicts its sentence, and is no anomaly.
    """

    status: Status
    anomalies: tuple[Anomaly, ...] = ()
    engine: str = ""
    proved: tuple[str, ...] = ()
    reasons: tuple[str, ...] = ()
    cause: Cause | None = None
    checks: tuple[Check, ...] = ()
    situations: dict[str, int] = {}
    unreported: tuple[Anomaly, ...] = ()
    contradictions: dict[str, Contradictions] = {}


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """Return one verdict for several: invalid if one is, else unknown if one is, else valid.

    It has the anomalies and reasons of all. Without any verdict nothing was checked, so the result is unknown.
    """
    parts = list(verdicts)
    statuses = {part.status for part in parts} or {"unknown"}
    proved = dict.fromkeys(sentence for part in parts for sentence in part.proved)
    status: Status = "valid"
    if "invalid" in statuses:
        status = "invalid"
    elif "unknown" in statuses:
        status = "unknown"

    # The first reason of an unknown verdict must say why it is unknown, and not be a valid part's note.
    explaining_first = sorted(parts, key=lambda part: status == "unknown" and part.status == "valid")
    return Verdict(
        status=status,
        anomalies=tuple(anomaly for part in parts for anomaly in part.anomalies),
        engine=" + ".join(dict.fromkeys(part.engine for part in parts if part.engine)),
        proved=tuple(proved) if statuses == {"valid"} else (),
        reasons=tuple(reason for part in explaining_first for reason in part.reasons),
        cause=gravest(part.cause for part in parts),
        checks=tuple(check for part in parts for check in part.checks),
        situations={name: count for part in parts for name, count in part.situations.items()},
        unreported=tuple(anomaly for part in parts for anomaly in part.unreported),
        contradictions=merged(part.contradictions for part in parts),
    )


class OpCounts(msgspec.Struct, frozen=True):
    """Numbers of the clients' operations: invoked, and by outcome."""

    invoke: int = 0
    ok: int = 0
    fail: int = 0
    info: int = 0


class FaultOutcome(msgspec.Struct, frozen=True):
    """A fault that was injected.

    Attributes:
        kind: its family.
        verified: whether it was measured to take effect, and to end after its heal.
        acts_as: the families that name what it did, if those are not just its own.
        is_done: for a fault of the user's own: its steps succeeded, but no proof shows that it took effect.
        action: for the family `admin`: the action that it performed.
    """

    kind: str
    verified: bool
    acts_as: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    is_done: bool | msgspec.UnsetType = msgspec.UNSET
    action: str | msgspec.UnsetType = msgspec.UNSET


class Coverage(msgspec.Struct, frozen=True, kw_only=True):
    """The states of the cluster that the faults of one kind met. harness/run/coverage.py defines them.

    Attributes:
        kind: the family.
        verified: the number of its verified faults. The other fields count among these.
        leader: those that hit a leader.
        follower: those that hit a follower.
        electing: those that began while no node led.
        recovering: those that began while the cluster recovered from an earlier fault.
        beside: those that began while another fault was active.
        elections: those that were active while no node led for some time.
    """

    kind: str
    verified: int = 0
    leader: int = 0
    follower: int = 0
    electing: int = 0
    recovering: int = 0
    beside: int = 0
    elections: int = 0


class Seconds(msgspec.Struct, frozen=True):
    """Time for reading the history and for checking it, in seconds."""

    parse: float = 0.0
    check: float = 0.0


EXIT_CODES: Final = {"valid": 0, "invalid": 1, "unknown": 3, "error": 4}
WORST_FIRST: Final = ("invalid", "error", "unknown", "valid")
"""The verdicts of a summary, from worst to best. When several are combined, the worst one counts."""


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run or a check: verdict.json, and what --json prints.

    Attributes:
        verdict: `valid`, `invalid` or `unknown`; or `error` if the run cannot be judged and no anomaly was found.
        anomalies: the anomalies that were found.
        ops: how many operations were invoked, and how they ended.
        faults: the faults that were injected.
        coverage: the states of the cluster that each fault family met. It needs nodes that report their status.
        engine: how the history was checked.
        proved: what holds for every operation of a valid run, in sentences.
        seconds: the time for reading the history and for checking it.
        seed: the seed of the run.
        store: the folder of the run.
        cause: why the verdict is `unknown` or `error`, for programs.
        problems: all reasons why the run cannot be judged. An invalid run may have some, too.
        error: the messages of `problems` in one line.
        shortfall: the messages of those problems that are about too few successful operations.
        reasons: why the verdict is unknown, and notes.
        interrupted: whether a signal ended the run or its check early.
        checks: [The checks](checks.md#the-checks) from which the verdict follows.
        errors_without_fault: the notes that quote the errors which clients got before the first fault.
        promises: for a cluster: [the promises](promises.md) that concern the run, each with the change without which it
            cannot be tested, or an empty string.
        own_promises: the sentence of each promise that the user has added, by name.
        evidence: for a cluster: [the evidence](promises.md#evidence) by promise and fault family. `none` stands for the
            time before the first fault, and `all` has the total.
        contradictions: by promise, the answers that [contradict its sentence](promises.md#excused-answers) and
            belong to no anomaly.
        withdrawn: by promise, the fault families under which a user's system does not make it; none if it never does.
        files: the verdict on each file; only if several were checked together.
        statistics: the message counts and latencies of a Maelstrom test.
        episodes: the [conditions](scenarios.md#conditions) of each episode that took place, such as `leader+paused`.
        sites: the number of faults at each crash site that the servers have reached.
        is_rider: present if another run on the same cluster injected the faults. Totals count them only there.
        repeated_by: present if a test directed the run: the command that repeats that test.
        stopped_faults: how many planned faults were not injected, because a server was dead or nothing was served. A
            session does not pass if a known bug has stopped most of its faults.
    """

    verdict: Literal["valid", "invalid", "unknown", "error"]
    anomalies: tuple[Anomaly, ...] = ()
    ops: OpCounts = OpCounts()
    faults: tuple[FaultOutcome, ...] = ()
    coverage: tuple[Coverage, ...] = ()
    engine: str = ""
    proved: tuple[str, ...] = ()
    seconds: Seconds = Seconds()
    seed: int | None = None
    store: str | None = None
    cause: Cause | None = None
    problems: tuple[Problem, ...] = ()
    error: str | None = None
    shortfall: tuple[str, ...] = ()
    reasons: tuple[str, ...] = ()
    interrupted: bool = False
    checks: tuple[Check, ...] = ()
    errors_without_fault: tuple[str, ...] = ()
    promises: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    own_promises: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    evidence: dict[str, dict[str, Evidence]] | msgspec.UnsetType = msgspec.UNSET
    contradictions: dict[str, Contradictions] | msgspec.UnsetType = msgspec.UNSET
    withdrawn: dict[str, tuple[str, ...]] | msgspec.UnsetType = msgspec.UNSET
    files: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    statistics: Statistics | msgspec.UnsetType = msgspec.UNSET
    episodes: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    sites: dict[str, int] | msgspec.UnsetType = msgspec.UNSET
    is_rider: bool | msgspec.UnsetType = msgspec.UNSET
    repeated_by: str | msgspec.UnsetType = msgspec.UNSET
    stopped_faults: int | msgspec.UnsetType = msgspec.UNSET

    @classmethod
    def of_problem(cls, problem: Problem, seed: int | None = None) -> Summary:
        """Return the summary of a run that ended before its history could be checked."""
        return cls(verdict="error", cause=problem.cause, seed=seed).with_problems([problem])

    def with_problems(self, problems: Iterable[Problem]) -> Summary:
        """Return this summary with other problems, and with the fields that repeat their messages."""
        found = tuple(problems)
        shortfall = tuple(problem.message for problem in found if problem.cause is Cause.TOO_FEW_OPERATIONS)
        error = "; ".join(problem.message for problem in found) or None
        return msgspec.structs.replace(self, problems=found, error=error, shortfall=shortfall)

    @property
    def has_crashed(self) -> bool:
        """Whether a checker or a user's promise crashed, even if another one found an anomaly."""
        check_causes = {check.cause for check in self.checks}
        return Cause.CHECKER_CRASHED in (self.cause, *check_causes) or Cause.CONTRACT_BROKEN in check_causes

    @property
    def excused_crashes(self) -> list[ExcusedCrash]:
        """The crashes that a fault or a declaration has excused."""
        return [check.crash for check in self.checks if check.crash]

    @property
    def exit_code(self) -> int:
        """The command's exit code for this result."""
        if self.interrupted and self.verdict != "invalid":
            return 130  # as shells report SIGINT
        return EXIT_CODES[self.verdict]
