"""The checker of liveness: operations that never succeed although all faults are healed.

The event `begin` starts the last phase. Its value lists as "late" the nodes that did not serve by then.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Annotated, Any, Final, NamedTuple

from msgspec import UNSET, Meta, Struct

from kingslayer.checkers.every_run.free_keys import premise_of_free_key, ttl_s_of
from kingslayer.checkers.every_run.serving import LAST_PHASE
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds, show
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import FINAL, RUN, TIMED_OUT, Op, freeze
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.operation import Operation
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS

_NUMBERED: Final = re.compile(r"[A-Za-z][\w-]*\d[\w-]*")
PROBE: Final = "probe"
"""Begins the new keys on which the last phase tries each operation of a user's primitive."""


class _Phase(Struct):
    delay_s: Annotated[float, Meta(ge=0, le=1e6)] = 0.0


class _Tries(NamedTuple):
    """The operations of the last phase.

    Attributes:
        by_f_and_key: the completed tries of the operations that must succeed.
        answered: by key, where in the history its last successful operation of any name was invoked.
        maybe_held: the keys that an exclusive operation of unknown outcome may have taken. None stands for any key.
    """

    by_f_and_key: dict[tuple[str, Any], list[RecordedOperation]]
    answered: dict[Any, int]
    maybe_held: set[Any]


class Liveness:
    """After the last heal, when every node serves, each named operation succeeds on each key on which it is tried.

    This is a promise of the cluster: one node that does the operation is enough.

    Detects: "stuck": a key on which every try of an operation failed in the run's last phase, for the whole bound, and
    after that on every node.

    Cannot detect: operations that nobody tried; a node that refuses what another node does. Failures prove nothing if a
    fault was not measured to be gone, or if a node did not serve. The exception is a change of members that did not
    finish: it takes one node away, and the others must still serve.

    Cost: one pass over the operations, and one more for each key without a success.

    Why it is sound: no fault is active any more, each node had just served, the operation succeeded before the first
    fault, and the workload's bound is much longer than any election, lease or reconnection. After the bound, every node
    was asked, so the leader was, too; and it was asked with a generous timeout, while the other clients waited. In a
    last phase under load, a client may stay on one node, which must then have done the operation. The time is that of
    the clock in serving.py. If the failures prove nothing, or the last phase was cut off, the verdict is unknown.

    Args:
        fs: the operations' names.
        bound_s: for how many seconds tries must fail. The last phase's `delay_s` is added, for a lock delay.
        exclusive: the names of operations whose success keeps others from succeeding, as with a lock. One of unknown
            outcome, however short, may hold the lock and be the reason why others were refused. So a key with both
            is undecided. If it has no key, it may have taken any.
        rare: more operations that must succeed. Unlike for `fs`, a run does not wait for them before its first fault.
        expiry: the promise that is broken if a key is stuck although the same operation works on another key.
        probed: the operations of a user's primitive. Each must get a yes or a no on some key that begins with PROBE, or
            be left waiting if it may wait. Only new keys count for such a primitive: an old one may rightly be held.
    """

    name = "liveness"

    def __init__(
        self,
        fs: Collection[str],
        bound_s: float,
        *,
        exclusive: Collection[str] = (),
        rare: Collection[str] = (),
        expiry: Promise | None = None,
        probed: Mapping[str, Operation] = {},
    ) -> None:
        self.fs = fs
        self._all = {*fs, *rare}
        self._exclusive = exclusive
        self._expiry = expiry
        self._probed = probed
        self.bound_s = bound_s

    def check(self, history: History) -> Verdict:
        """Find the operations that never succeeded on a key in the run's last phase."""
        phase_events = [op for op in history.non_client_events if op.process == RUN and op.f == FINAL]
        if [op.type for op in phase_events] != ["invoke", "ok"] or not isinstance(phase_events[0].value, dict):
            # A run that lacks its last phase is unknown. An imported history never had one.
            is_run = any(op.process == RUN for op in history.non_client_events)
            untested_check = checks.not_checked if is_run else checks.not_applicable
            return verdict_of(self.name, (), checks=[untested_check(self.name, "the final operations were not done")])

        begin, end = phase_events
        self._bound_ns = int((self.bound_s + history.value(begin, _Phase).delay_s) * SECOND_NS)
        tries, last_success, maybe_held = self._read_last_phase(history, begin)

        # Failed tries are no symptom if clients stopped because of a later answer, such as that a task is done.
        failed = [
            (key, tried)
            for (_, key), tried in tries.items()
            if not any(op.answer for op in tried)
            and (last_success.get(key, -1) < tried[-1].invoke or self._is_unsettled(history, tried))
        ]
        symptoms = [
            self._symptom(history, begin, tried, may_be_held=bool(maybe_held & {key, None}))
            for key, tried in failed
            if not self._may_stay_taken(history, tried)
        ]
        gaps = []
        for tried in self._unanswered_probes(history, begin):
            if why := self._why_usual(history, begin, tried):
                gaps.append(
                    checks.gap(self.name, f"`{tried[0].invocation.f}` did not work in the last phase, but {why}")
                )
            elif 2 * _lasted_ns(tried[0], tried[-1]) >= self.bound_s * SECOND_NS:  # it was not only a step to another
                symptoms.append(self._symptom(history, begin, tried, may_be_held=False))

        served = checks.passed(self.name, keys_served_after_the_faults=len(last_success))
        if end.value:  # the phase was cut off
            served = checks.not_checked(self.name, "the time for the final operations ran out before all were done")
        if failed and served.is_missing:
            served = checks.gap(self.name, "the keys that may stay taken used up the time for the final operations")
        return judged(self.name, history, symptoms, others=gaps if symptoms else [served, *gaps])

    def _read_last_phase(self, history: History, begin: Op) -> _Tries:
        """Collect the operations that were invoked after `begin`."""
        tries: dict[tuple[str, Any], list[RecordedOperation]] = defaultdict(list)
        answered: dict[Any, int] = {}
        maybe_held = set()
        rows = range(len(history.columns))
        first = bisect_left(rows, begin.index, key=lambda row: history.invocation(row).index)
        old_keys = self._keys_before(history, begin) if self._probed else set()
        for operation in map(history.operation, rows[first:]):
            f = operation.invocation.f
            key = freeze(operation.invocation.key)
            if operation.outcome == "info" and f in self._exclusive:
                maybe_held.add(key)
            if operation.answer:
                answered[key] = operation.invoke
            must_succeed = f in self._all and not self._is_probe(key) and key not in old_keys
            if operation.completion is not None and must_succeed:
                tries[f, key].append(operation)
        return _Tries(tries, answered, maybe_held)

    def _keys_before(self, history: History, begin: Op) -> set[Any]:
        """Return the keys on which the operations that must succeed were tried before the last phase."""
        invocations = (operation.invocation for operation in history.operations(self.fs))
        return {freeze(op.key) for op in invocations if op.index < begin.index}

    def _is_probe(self, key: Any) -> bool:
        return bool(self._probed) and str(key).startswith(PROBE)

    def _unanswered_probes(self, history: History, begin: Op) -> Iterator[list[RecordedOperation]]:
        """Yield the probes of each operation that got neither a yes nor a no in the last phase."""
        for f in (f for f in self._probed if f not in self._all):
            tried = [op for op in history.operations([f]) if op.begin_ns >= begin.time and op.completion]
            is_answered = any(op.answer or op.events[-1].observed is not UNSET for op in tried)
            probes = [op for op in tried if self._is_probe(op.invocation.key)]
            if probes and not is_answered:
                yield probes

    def _why_usual(self, history: History, begin: Op, probes: list[RecordedOperation]) -> str:
        """Return why a healthy service may fail these probes, too; empty if it may not."""
        f = probes[0].invocation.f
        ends = [probe.events[-1] for probe in probes]
        if self._probed[f].waits and any(failure_of(end) is Failure.TIMEOUT for end in ends):
            return "it may have waited for other clients"

        # A probe repeats the calls that once worked, but not their times. Keys and grants differ in their digits.
        healthy_until_ns = min((fault.inject_ns for fault in history.faults_and_restarts), default=begin.time)
        earlier = (op.events[-1] for op in history.operations([f]) if op.events[-1].time < healthy_until_ns)
        usual = {
            _NUMBERED.sub("", end.error) for end in earlier if end.error and failure_of(end) is not Failure.TIMEOUT
        }
        return "it got that error before any fault, too" if _NUMBERED.sub("", ends[-1].error or "") in usual else ""

    def _may_stay_taken(self, history: History, tried: list[RecordedOperation]) -> bool:
        """Return whether the contract lets the last hold of a key keep these tries out."""
        premise = premise_of_free_key(history, tried, self.bound_s)
        return premise is not None and freedoms_of(history).allows(self._expiry.name if self._expiry else "", premise)

    def _is_unsettled(self, history: History, tried: list[RecordedOperation]) -> bool:
        """Return whether failed tries count despite a later answer on their key, such as that a task is done.

        They do if they lasted for the whole bound, unless that answer came from a node that they never asked.
        """
        return _lasted_ns(tried[0], tried[-1]) >= self._bound_ns and not _was_settled_elsewhere(history, tried)

    def _symptom(self, history: History, begin: Op, tried: list[RecordedOperation], *, may_be_held: bool) -> Symptom:
        """Describe the tries of one operation on one key, none of which has succeeded."""
        last = tried[-1].events[-1]
        seen = (
            f"after the last heal, none of {len(tried)} tries of {_what_was_tried(last)} succeeded; the last "
            f"error: {last.error or 'none'}"
        )
        if why := _why_unhealthy(history, begin):
            return Symptom(seen, doubt=why)
        # A hold explains a refusal. It does not explain a failed connection, or a node that does not lead.
        was_refused = any(failure_of(attempt.events[-1]) is Failure.REFUSED for attempt in tried)
        if may_be_held and was_refused:
            return Symptom(seen, doubt="an operation of unknown outcome may have taken it")
        if was_refused and tried[0].begin_ns < history.last_restart_ns:
            return Symptom(seen, doubt="a server crashed and started again, which may prolong a hold")

        reading = LAST_PHASE.read(history, tried, self._bound_ns)
        if reading.doubt:
            return Symptom(seen, doubt=reading.doubt.why, cause=reading.doubt.cause)
        patient = reading.proving
        if _asks_for_ungranted_ttl(history, patient):
            return Symptom(seen, doubt="the service never granted this time to live (change ttl_s)")
        if why := _why_no_baseline(history, begin, last.f):
            return Symptom(seen, doubt=why)
        nodes_with_success = {op.invocation.node for op in history.operations((last.f,)) if op.answer}
        if not self._is_refused_by_cluster(begin, patient, nodes_with_success):
            return Symptom(seen, doubt="not every node was asked, and perhaps only the leader serves")
        works_elsewhere = any(other.answer and other.begin_ns >= begin.time for other in history.operations([last.f]))
        promise = self._expiry if works_elsewhere else None
        premise = premise_of_free_key(history, tried, self.bound_s)
        return Symptom(seen, _stuck(begin, patient)._replace(promise=promise, premise=premise))

    def _is_refused_by_cluster(
        self, begin: Op, tried: Sequence[RecordedOperation], nodes_with_success: set[str | None]
    ) -> bool:
        """Return whether enough nodes failed these tries to blame the cluster."""
        first = tried[0]
        asked = {op.invocation.node for op in tried}
        # Under load, a client may have stayed on one node. The operation must have worked there.
        if len(asked) == 1 and _is_under_load(begin):
            return asked <= nodes_with_success
        asked_after_bound = {op.invocation.node for op in tried if op.begin_ns - first.begin_ns >= self._bound_ns}
        node_count = int(begin.value.get("nodes", 1))
        return len(asked_after_bound) >= node_count


def _what_was_tried(op: Op) -> str:
    """Write an operation for a message, with its key if it has one. A claim of any task has none."""
    return op.f if op.key is None else f"{op.f} on {show(op.key)}"


def _lasted_ns(first: RecordedOperation, last: RecordedOperation) -> int:
    """Return the time from the invocation of one operation to the completion of another."""
    assert last.completion is not None
    return last.completion.time - first.begin_ns


def _was_settled_elsewhere(history: History, tried: list[RecordedOperation]) -> bool:
    """Return whether the tries ended because a node that was not asked answered on their key: the task is done."""
    asked = {op.invocation.node for op in tried}
    last = tried[-1].invocation
    calls = (op.invocation for op in history.operations() if op.answer)
    return any(call.index > last.index and call.key == last.key and call.node not in asked for call in calls)


def _asks_for_ungranted_ttl(history: History, tried: Sequence[RecordedOperation]) -> bool:
    """Return whether the tries ask for a time to live that was never granted, and no refusal names a holder.

    The service may then reject that time to live as too long or too short, which is no sign of a stuck key.
    """
    asked_s = ttl_s_of(tried[0].invocation)
    if asked_s is None or any(op.completion and op.completion.observed not in (UNSET, None) for op in tried):
        return False
    grants = (op for op in history.operations() if op.answer and op.invocation.f != "extend")
    return not any(ttl_s_of(op.invocation) == asked_s for op in grants)


def _stuck(begin: Op, tried: Sequence[RecordedOperation]) -> Finding:
    """Return the anomaly for tries that all failed on a healthy cluster."""
    first = tried[0]
    last = tried[-1]
    end = last.completion
    assert end is not None
    healed, since, until = seconds(begin.time, first.begin_ns, end.time)
    where = ", on any node" if len({op.invocation.node for op in tried}) > 1 else ""
    healthy = "all faults were healed and every node served"
    if begin.value.get("late"):
        healthy = "only a change of members was unfinished, and all other nodes served"
    what = _what_was_tried(end) if first.invocation.key == end.key else end.f
    summary = (
        f"none of {len(tried)} tries of {what} succeeded between {since} and {until}{where}, "
        f"although {healthy} at {healed}; the last error: {end.error or 'none'}"
    )
    return Finding("stuck", summary, events_of(first, last), first.invocation.key)


def _is_under_load(begin: Op) -> bool:
    """Return whether the last phase kept the load and the timeout of the phases before it."""
    return bool(begin.value.get("is_under_load"))


def _why_unhealthy(history: History, begin: Op) -> str:
    """Return why the cluster did not have to serve in the last phase; empty if it had to."""
    unverified = [fault for fault in history.faults if not fault.verified]
    if len(unverified) > 1 or not all(fault.is_stuck_change for fault in unverified):
        return "not every fault was seen to be gone"
    if why := history.roster.why_may_not_serve:
        return why

    # One unfinished change of members may keep its own node from serving, and no other.
    nodes_not_serving = begin.value.get("late")
    is_majority_up = (
        isinstance(nodes_not_serving, list)
        and len(nodes_not_serving) <= len(unverified)
        and all(map(unverified[0].may_hit, nodes_not_serving) if unverified else ())
    )
    return "" if is_majority_up else "not every node served"


def _why_no_baseline(history: History, begin: Op, f: str) -> str:
    """Return why an operation is not known to work on the healthy cluster; empty if it is."""
    first_fault_ns = min((fault.inject_ns for fault in history.faults_and_restarts), default=math.inf)
    before_faults = list(takewhile(lambda op: op.begin_ns < first_fault_ns, history.operations((f,))))
    if not any(op.answer for op in before_faults):
        return (
            "it never succeeded before either"
            if first_fault_ns == math.inf
            else "it did not work before the faults either"
        )
    timeouts = sum(op.completion is not None and op.completion.error == TIMED_OUT for op in before_faults)
    # If most tries timed out even on the healthy cluster, later timeouts prove nothing, unless the last phase had
    # easier conditions.
    is_overloaded = history.faults_and_restarts and 2 * timeouts > len(before_faults) and _is_under_load(begin)
    return "it timed out before the faults, too; the machine may be overloaded" if is_overloaded else ""
