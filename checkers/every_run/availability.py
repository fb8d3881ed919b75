"""The checker of outages: while a majority is healthy, the service soon serves what it served before."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.every_run import serving
from kingslayer.checkers.every_run.partial_service import why_partial
from kingslayer.checkers.every_run.serving import Answers, Period, has_seen_state, is_redirected, outage_bound_s
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.imposed import imposed_on
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.telling_answers import was_sent
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.failures import Failure, failure_of, was_held_back
from kingslayer.history.history import FaultWindow, History, RecordedOperation
from kingslayer.history.leaders import statuses
from kingslayer.history.op import FINAL, RUN
from kingslayer.history.stalls import longest_unstalled_part, stalls
from kingslayer.history.verdict import Verdict
from kingslayer.promises.cluster import LIVENESS, PARTLY_SERVED
from kingslayer.units import SECOND_NS

BASELINE_FACTOR: Final = 10
"""An outage is also this many times as long as the longest time between two successes before the first fault."""
TRIES_MIN: Final = 10
"""An outage needs this many failed operations. Fewer may show idle clients, rather than a cluster that is down."""
NODE_FACTOR: Final = 3
NODE_OUTAGE_MIN_S: Final = 20.0
"""One node gets NODE_FACTOR times the cluster's bound, and at least this long, because it may have to catch up."""
_LASTING: Final = (
    Effect.FAILS_DISK,
    Effect.FAILS_CALLS,
    Effect.DAMAGES_DATA,
    Effect.LIMITS_MEMORY,
    Effect.SKEWS_CLOCKS,
    Effect.LOSES_SERVICE,
)
"""A correct service may need long to get over these, as when a lease has got its deadline from a wrong clock."""


@dataclass(frozen=True)
class Availability:
    """While a majority is healthy, the service soon serves each operation, through each node that served it before.

    Detects: "outage": no change succeeds for a few failovers; or, on a calm cluster, one operation fails on all nodes,
    or for longer on one node. If the system does not promise availability, that is a note. "stuck": a calm cluster
    still fails when the history ends, after the bound for a recovery. In a last phase, Liveness judges that.

    Cannot detect: outages under other faults than crashes and clean partitions, or across a change of the faults; an
    outage of only some keys, or one with rare successes. Under a fault, these two leave the run without evidence.

    Cost: one pass for each crash or partition. After a calm time of a whole bound, one for each operation and node.

    Why it is sound: it judges by the clock of serving.py. The bound is many failovers, and many times what the healthy
    cluster needed here. Clients tried every node in each half of the outage, and each node reported its status or
    answered in both. A node that redirects to the leader serves. An outage is no proof if the nodes went on applying
    entries, or if an earlier fault may have done lasting damage. An operation that never left kingslayer is no try.

    Args:
        stores: the operations that need a majority. Without any, all do.
        failover_s: 0 if it is unknown.
        holds_s: how much longer a new leader may grant nothing, because it waits until the old holds have expired.
        operations: those that must each work on a calm cluster.
        waiting: the operations that may rightly get no answer.
        boot_s: how long the cluster took to start.
    """

    nodes: Sequence[str]
    stores: Collection[str] = ()
    failover_s: float = 0.0
    is_promised: bool = False
    holds_s: float = 0.0
    operations: Sequence[str] = ()
    waiting: Collection[str] = ()
    boot_s: float = 0.0
    name = "availability"

    def check(self, history: History) -> Verdict:
        """Judge the long times without a success in each healthy period."""
        audit = _Audit(self, history)
        audit.judge_periods()
        if audit.stuck:
            return verdict_of(self.name, audit.stuck[:1])

        notes = audit.notes[:1]
        if audit.outages:
            proved_first = sorted(audit.outages, key=lambda outage: bool(outage.doubt))
            return judged(self.name, history, proved_first[:1], {"periods": audit.tested})
        if notes and not self.is_promised:
            check = checks.not_applicable(self.name, "the system does not promise that a majority serves")
        elif notes:
            check = checks.gap(self.name, "an outage proves nothing, because old holds or the machine may explain it")
        elif why := audit.why_no_evidence():
            check = replace(checks.gap(self.name, why), counts={PARTLY_SERVED: 1})
        elif audit.tested:
            return judged(self.name, history, (), {"periods": audit.tested})
        elif audit.has_untried_period:
            check = checks.gap(
                self.name, "while a majority was alone, the clients tried too few changes to show an outage"
            )
        else:
            check = checks.not_applicable(
                self.name, "no crash or clean partition left a majority alone for long enough"
            )
        return verdict_of(self.name, (), reasons=notes, checks=[check])


class _Duty(NamedTuple):
    """Requests of which one must soon succeed.

    Attributes:
        what: their name in a message.
        node: the only node that gets them; empty for all nodes.
        bound_ns: for how long they may fail.
    """

    what: str
    tries: Sequence[RecordedOperation]
    served_ns: Sequence[int]
    bound_ns: int
    node: str = ""


class _Audit:
    """The outages of one history.

    Attributes:
        notes: the outages that break no promise, or are not proved.
        tested: the number of periods in which a majority served although a fault was active.
    """

    def __init__(self, checker: Availability, history: History) -> None:
        self._checker = checker
        self._history = history
        self._bound_ns = int(outage_bound_s(checker.failover_s) * SECOND_NS)
        self._clock = serving.calm_clock(self._bound_ns)
        self.outages: list[Symptom] = []
        self.stuck: list[Finding] = []
        self.notes: list[str] = []
        self.tested = 0
        self.has_untried_period = False
        self._why_partial = ""

    def judge_periods(self) -> None:
        """Fill the attributes."""
        for period in serving.healthy_periods(self._history, self._checker.nodes, self._checker.boot_s):
            if period.length_ns < self._bound_ns:
                continue
            if period.is_calm:
                for duty in self._calm_duties:
                    if duty.node and duty.node not in period.majority:
                        continue
                    of_duty = period._replace(majority=[duty.node]) if duty.node else period
                    # The longest gap may be one in which nobody asked, so each is judged.
                    for gap in serving.gaps(of_duty, duty.served_ns, duty.bound_ns):
                        self._judge_calm(gap, duty)
            elif self._changes and period.length_ns >= self._changes.bound_ns:
                gaps = serving.gaps(period, self._changes.served_ns, self._changes.bound_ns)
                if not gaps:
                    self._count_if_served(period, self._changes)
                for gap in gaps:
                    self._judge_under_fault(gap, self._changes)

    def why_no_evidence(self) -> str:
        """Return why the successes of a majority under the faults do not show that it serves; empty if they do."""
        if not self._checker.is_promised:
            return ""
        why = self._why_partial
        if not (why or self.tested):
            # A scenario counts one acknowledged write as evidence, however soon its fault is healed.
            why = next(filter(None, map(self._partial_service, self._periods_under_faults())), "")
        return why

    def _periods_under_faults(self) -> Iterator[Period]:
        """Yield the periods of any length in which a majority was alone, and no fault was being injected or healed."""
        faults = imposed_on(self._history)
        in_transition = {ns for fault in faults for ns in (fault.inject_ns, fault.heal_ns)}
        settled = {fault.active_ns for fault in faults}
        for period in serving.healthy_periods(self._history, self._checker.nodes, self._checker.boot_s, least_s=0):
            if not period.is_calm and period.begin_ns not in in_transition - settled:
                yield period

    def _count_if_served(self, period: Period, duty: _Duty) -> None:
        """Count a period without an outage as evidence, unless the majority has served only in part."""
        tries = [op for op in duty.tries if period.has(op) and not is_redirected(op)]
        served = sum(map(self._answers.may_be_served, tries))
        if served < TRIES_MIN <= len(tries) - served:
            why = _partial_sentence(period, f"only {served} of {len(tries):,} changes succeeded")
        else:
            why = self._partial_service(period)

        if why:
            self._why_partial = self._why_partial or why
        else:
            self.tested += 1

    def _partial_service(self, period: Period) -> str:
        why = why_partial(period, self._tried_changes, self._answers)
        return _partial_sentence(period, why) if why else ""

    @cached_property
    def _tried_changes(self) -> list[RecordedOperation]:
        return [op for op in self._history.operations(self._checker.stores or None) if op.completion]

    @cached_property
    def _answers(self) -> Answers:
        return Answers(self._tried_changes, self._checker.waiting)

    @cached_property
    def _changes(self) -> _Duty | None:
        """The one duty of a majority while a fault is active."""
        tries = self._tried_changes
        return self._duty("changes", tries, sorted(op.end_ns for op in tries if has_seen_state(op)))

    @cached_property
    def _calm_duties(self) -> list[_Duty]:
        """The duties of a calm cluster, the widest first."""
        checker = self._checker
        fs = {*checker.stores, *checker.operations} if checker.stores else None
        requests = [op for op in self._history.operations(fs) if op.completion and not was_held_back(op.events[-1])]
        answers = Answers(requests, checker.waiting)

        def duty_of(what: str, tries: Sequence[RecordedOperation], node: str = "") -> _Duty | None:
            served = [op for op in tries if answers.may_be_served(op) or (node and is_redirected(op))]
            return self._duty(what, tries, sorted(op.events[-1].time for op in served), node)

        duties = [
            duty_of("changes", [op for op in requests if not checker.stores or op.invocation.f in checker.stores])
        ]
        of_nodes = []
        for f in checker.operations:
            tries = [op for op in requests if op.invocation.f == f]
            duties.append(duty_of(f"tries of {f}", tries))
            for node in self._equal_servers(tries):
                of_nodes.append(duty_of(f"tries of {f}", [op for op in tries if op.invocation.node == node], node))
        return [*filter(None, (*duties, *of_nodes))]

    def _equal_servers(self, tries: Sequence[RecordedOperation]) -> list[str]:
        """Return the nodes that did an operation before the faults, if a majority did. New members may be learners."""
        faults = imposed_on(self._history)
        served = {op.invocation.node for op in tries if op.answer and op.end_ns < faults[0].inject_ns}
        roster = self._history.roster.at(faults[0].inject_ns - 1)
        founders = roster.members if roster else self._checker.nodes
        if len(served) < max(2, len(founders) // 2 + 1):
            return []
        replacing = [fault for fault in faults if fault.has(Effect.REPLACES_NODE)]
        return [node for node in self._checker.nodes if node in served and not any(f.may_hit(node) for f in replacing)]

    def _duty(
        self, what: str, tries: Sequence[RecordedOperation], served_ns: Sequence[int], node: str = ""
    ) -> _Duty | None:
        """Return None without two successes before the first fault, which show the healthy cluster's pace."""
        baseline_ns = served_ns[: bisect_left(served_ns, imposed_on(self._history)[0].inject_ns)]
        if len(baseline_ns) < 2:
            return None
        healthy_gap_ns = max(later - earlier for earlier, later in pairwise(baseline_ns))
        least_ns = max(NODE_FACTOR * self._bound_ns, int(NODE_OUTAGE_MIN_S * SECOND_NS)) if node else self._bound_ns
        return _Duty(what, tries, served_ns, max(least_ns, BASELINE_FACTOR * healthy_gap_ns), node)

    def _judge_under_fault(self, gap: Period, duty: _Duty) -> None:
        """Judge a majority that a fault has left alone. The run exists to test that, so a doubt makes it unknown."""
        history = self._history
        proof_ns = duty.bound_ns + self._checker.holds_s * SECOND_NS
        unstalled = gap.narrowed(*longest_unstalled_part(history, gap.begin_ns, gap.end_ns))
        if unstalled.length_ns >= proof_ns:
            gap = unstalled
        unsuccessful = [op for op in duty.tries if gap.has(op) and not has_seen_state(op)]
        if len(unsuccessful) < TRIES_MIN:
            self.has_untried_period = True
            return

        outage = _outage_under_fault(history, gap, unsuccessful)
        if self._checker.is_promised and gap.length_ns >= proof_ns:
            self.outages.append(outage)
        else:
            self.notes.append(f"outage: {outage.seen}")

    def _judge_calm(self, gap: Period, duty: _Duty) -> None:
        """Judge a cluster without an active fault. What the history does not prove is a note."""
        history = self._history
        has_ended = duty.served_ns[-1] >= gap.end_ns
        # A full quota also refuses everything, but it does not begin with a fault.
        counts_refusals = self._began_with_fault(gap, duty)
        gap = self._since_all_are_up(gap, duty)
        failed = [op for op in duty.tries if gap.has(op) and op.events[-1].time < gap.end_ns]
        failed = [op for op in failed if counts_refusals or failure_of(op.events[-1]) is not Failure.REFUSED]
        reading = self._clock.read(history, failed, duty.bound_ns)
        if len(failed) < TRIES_MIN or reading.failing_ns < duty.bound_ns:
            return
        if not has_ended and self._has_last_phase:
            return  # the checkers of that phase say which keys and nodes stay stuck

        proving = reading.proving
        proved_ns = reading.proved_ns if self._were_nodes_down(gap, proving) else 0
        seen = _sentence(gap, duty, failed)
        stuck_ns = max(duty.bound_ns, serving.stuck_bound_s(self._checker.failover_s, self._grace_s) * SECOND_NS)
        may_be_damaged = any(_may_leave_damage(fault) for fault in imposed_on(history) if fault.inject_ns < gap.end_ns)
        is_outage = self._checker.is_promised and proved_ns >= duty.bound_ns + self._grace_s * SECOND_NS

        if proved_ns >= stuck_ns and not (has_ended or duty.node):
            self.stuck.append(_finding("stuck", seen, gap, proving)._replace(promise=LIVENESS))
        elif is_outage and not may_be_damaged:
            self.outages.append(Symptom(seen, _finding("outage", seen, gap, proving)))
        else:
            self.notes.append(f"outage: {seen}")

    def _began_with_fault(self, gap: Period, duty: _Duty) -> bool:
        """Return whether the failures of a gap began during a fault, or during the recovery from one.

        They may have begun in an earlier calm period, and have lasted through the faults since then.
        """
        served_ns = duty.served_ns[bisect_right(duty.served_ns, gap.begin_ns) - 1]
        first = next((op for op in duty.tries if op.begin_ns >= served_ns), None)
        if first is None:
            return False
        begun = (fault for fault in imposed_on(self._history) if fault.inject_ns <= first.events[-1].time)
        # The cluster must serve without a node that stays away on purpose.
        begun = (fault for fault in begun if fault.gone or not fault.is_absence)
        boot_s = self._checker.boot_s
        return any(fault.end_ns is None or served_ns < serving.recovered_ns(fault, boot_s) for fault in begun)

    def _since_all_are_up(self, gap: Period, duty: _Duty) -> Period:
        """Return the part of a gap after each node has shown a sign of life. Recovery judges a node that shows none."""
        first_ns: dict[str | None, int] = {}
        for node, time_ns in _signs_of_life(self._history, gap, [*filter(gap.has, duty.tries)]):
            first_ns[node] = min(time_ns, first_ns.get(node, time_ns))
        return gap.narrowed(max(first_ns.get(node, gap.end_ns) for node in gap.majority), gap.end_ns)

    def _were_nodes_down(self, gap: Period, failed: Sequence[RecordedOperation]) -> bool:
        if len(failed) < TRIES_MIN:
            return False
        tried = gap.narrowed(failed[0].begin_ns, failed[-1].events[-1].time)
        return _shows_nodes_down(self._history, tried, failed)

    @cached_property
    def _grace_s(self) -> float:
        """How long a service may wait for its old holds: one time to live, as the longest granted request has it."""
        if not 0 < self._checker.holds_s < math.inf:
            return self._checker.holds_s
        values = (op.invocation.value for op in self._history.operations() if op.answer)
        ttls_s = (value.get("ttl_s") or value.get("timeout_s") or 0 for value in values if isinstance(value, dict))
        return max([self._checker.holds_s, *ttls_s])

    @cached_property
    def _has_last_phase(self) -> bool:
        return any((op.process, op.f, op.type) == (RUN, FINAL, "ok") for op in self._history.non_client_events)


def _may_leave_damage(fault: FaultWindow) -> bool:
    return any(map(fault.has, _LASTING)) and not serving.is_tolerated_death(fault)


def _partial_sentence(period: Period, what_failed: str) -> str:
    """Describe a majority that has served only in part."""
    begin, end = seconds(period.begin_ns, period.end_ns)
    return (
        f"{' '.join(period.majority)} were a connected majority from {begin} to {end}, but {what_failed}; if the "
        "service needs more time, let the fault last longer"
    )


def _sentence(gap: Period, duty: _Duty, failed: Sequence[RecordedOperation]) -> str:
    """Describe an outage of a calm cluster."""
    fault = gap.last_fault
    last = failed[-1].events[-1]
    healed, begin, end = seconds(fault.end_ns or 0, failed[0].begin_ns, last.time)
    where = f"on {duty.node}" if duty.node else "on any node"
    return (
        f"none of {len(failed):,} {duty.what} succeeded {where} from {begin} to {end}, although fault {fault.fault} "
        f"({fault.kind}) was healed at {healed}, and no other was active; the last error: {last.error or 'none'}"
    )


def _finding(kind: str, summary: str, gap: Period, failed: Sequence[RecordedOperation]) -> Finding:
    """Return an anomaly of a calm cluster. It follows the last fault, however long the cluster had to recover."""
    premise = premise_for(kind, gap.last_fault.end_ns or 0, failed[-1].events[-1].time)
    events = events_of(failed[0], failed[-1])
    return Finding(kind, summary, events, wrong=failed[-1], why="But all nodes were up.", premise=premise)


def _outage_under_fault(history: History, gap: Period, unsuccessful: Sequence[RecordedOperation]) -> Symptom:
    """Return a time without successes as a symptom. It is undecided if anything but the system may be the cause."""
    majority = " ".join(gap.majority)
    begin, end = seconds(gap.begin_ns, gap.end_ns)
    failed = [op for op in unsuccessful if not was_held_back(op.events[-1])]
    if len(failed) < TRIES_MIN:
        seen = f"{majority} were a connected majority, but no change succeeded from {begin} to {end}"
        doubt = f"only {len(failed)} of {len(unsuccessful):,} requests left kingslayer (lower --op-timeout)"
        return Symptom(seen, doubt=doubt)

    seen = f"{majority} were a connected majority, but none of {len(failed):,} changes succeeded from {begin} to {end}"
    finding = Finding("outage", seen, events_of(failed[0], failed[-1]), wrong=failed[-1], why="But a majority was up.")
    has_stalled = any(stall.begin_ns < gap.end_ns and gap.begin_ns < stall.end_ns for stall in stalls(history))
    # Other kinds of faults, such as a full disk, may leave damage behind after their heal.
    earlier = (fault for fault in imposed_on(history) if fault.inject_ns < gap.end_ns)
    earlier_kinds = {fault.kind for fault in earlier if not (fault.is_absence or serving.is_tolerated_death(fault))}
    is_undamaged = earlier_kinds <= {*serving.CRASHES, "partition", "pause", "idle", "dns"}

    is_proved = is_undamaged and not has_stalled and _shows_nodes_down(history, gap, failed)
    doubt = "" if is_proved else "a stall, a slow node, waiting clients or an earlier fault may be the cause"
    return Symptom(seen, finding, doubt, Cause.TOO_SLOW if has_stalled else Cause.UNDECIDED)


def _signs_of_life(
    history: History, gap: Period, failed: Sequence[RecordedOperation]
) -> Iterator[tuple[str | None, int]]:
    """Yield each node with each time at which it was seen to be up: by its statuses, or else by its errors.

    An error such as status 500 or a refusal shows that. A timeout, or a request that never left the client, does not.
    """
    if all_statuses := statuses(history):
        during = (status for status in all_statuses if gap.begin_ns <= status.end_ns <= gap.end_ns)
        yield from ((status.node, status.end_ns) for status in during if status.node in gap.majority)
        return
    for op in failed:
        if op.events[-1].failure == Failure.ERROR or (op.outcome == "fail" and was_sent(op)):
            yield op.invocation.node, op.begin_ns


def _shows_nodes_down(history: History, gap: Period, failed: Sequence[RecordedOperation]) -> bool:
    """Return whether each node was up and was asked throughout a gap, and none was merely slow."""
    # Perhaps only the leader serves, so clients must have tried each node in each half of the outage.
    middle_ns = (gap.begin_ns + gap.end_ns) // 2
    each_node_in_each_half = {(node, is_second_half) for node in gap.majority for is_second_half in (False, True)}
    if {(op.invocation.node, op.begin_ns > middle_ns) for op in failed} != each_node_in_each_half:
        return False

    # A node may have been slow to start. So each must have answered in the first quarter, and in the second half.
    quarter_ns = gap.begin_ns + gap.length_ns // 4
    signs = _signs_of_life(history, gap, failed)
    was_up = {(node, time_ns > middle_ns) for node, time_ns in signs if not quarter_ns < time_ns <= middle_ns}
    if was_up != each_node_in_each_half:
        return False

    # Nodes that keep applying entries are slow, but not down.
    during = (status for status in statuses(history) if gap.begin_ns <= status.end_ns <= gap.end_ns)
    revisions = {(s.node, s.events[-1].value.get("revision")) for s in during if s.node in gap.majority}
    return len(revisions) < len(gap.majority) + TRIES_MIN
