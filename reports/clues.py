"""What leads from an anomaly to its cause: when it began, the few faults that can matter, and what is gone for good.

A witness is as small as possible, so it may span a whole run. The clues come from the rest of the history. They are no
part of the proof.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from msgspec import UNSET, structs

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History, RecordedOperation
from kingslayer.history.onset import SUSPECTS_MAX, Onset, hits, onset
from kingslayer.history.op import ENDED, LOG, freeze
from kingslayer.history.verdict import Anomaly
from kingslayer.primitives import roles
from kingslayer.reports import proof, words
from kingslayer.reports.faults import fault_text
from kingslayer.reports.story import story
from kingslayer.reports.witness import Events, WitnessSpan, active_faults
from kingslayer.text.time_format import TimeUnit

LOST: Final = ": a write is lost"
"""Follows the name of such an anomaly. Its kind stays, because known bugs and regression tests name it."""
_OF_REGISTERS: Final = ("read", "write", "cas")
_AROUND_MAX: Final = 2000
"""This many operations on a key are looked at, before and after the wrong one. A history may have millions."""


@dataclass(frozen=True, slots=True)
class Clues:
    """What a report says about an anomaly besides its proof.

    Attributes:
        spans: the operations of the witness. A stuck lock also has its last grant, and an alarm its true time.
        faults: those that can matter.
        sentences: when it began, and which faults these are.
        is_lost: a stale read lacks a write that is gone for good.
        story: what happened to its key.
    """

    spans: tuple[WitnessSpan, ...]
    faults: tuple[FaultWindow, ...]
    sentences: tuple[str, ...]
    is_lost: bool = False
    story: tuple[str, ...] = ()


def clues(anomaly: Anomaly, history: History, events: Events, faults: Sequence[FaultWindow]) -> Clues:
    """Return the clues to an anomaly. `events` and `faults` are those of the history."""
    spans = events.spans(anomaly.witness)
    clock = history.clock
    if not (timed := [span for span in spans if not span.is_initial]):
        return Clues(spans, (), ())
    if is_alarm(anomaly, history):
        return _of_alarm(spans[0], onset(anomaly, history), faults, clock)

    time_clues = _by_time(anomaly, history, events, faults, spans)
    key_story = tuple(story(anomaly, timed, history, events))
    if anomaly.ttl_limit_s:
        return Clues(spans, (), (), story=key_story)

    blamed_numbers = anomaly.circumstances.blamed if anomaly.circumstances else ()
    if blamed := [fault for fault in faults if fault.fault in blamed_numbers]:
        return replace(time_clues, faults=tuple(blamed), sentences=_blamed(blamed, clock), story=key_story)

    hit_calls = hits(anomaly, history)
    if not hit_calls:
        return replace(time_clues, story=key_story)

    sentences = [
        line
        for fault, call in hit_calls
        for line in _named(f"This fault hit the {call.invocation.f} of {call.invocation.node}", [fault], clock)
    ]
    direct_faults = [fault for fault, _ in hit_calls]
    other_faults = [
        fault for fault in time_clues.faults if fault not in direct_faults and fault in active_faults(timed, faults)
    ]
    if other_faults:
        sentences += _named("Also active", other_faults, clock)
    return Clues(time_clues.spans, (*direct_faults, *other_faults), tuple(sentences), story=key_story)


def _blamed(faults: Sequence[FaultWindow], clock: TimeUnit) -> tuple[str, ...]:
    """Return the lines that name the faults which the judge blames."""
    is_one_family = len({fault.kind for fault in faults}) == 1
    verb = "matter" if is_one_family else "may matter"
    title = "The fault that matters" if len(faults) == 1 else f"The faults that {verb}"
    if len(faults) > SUSPECTS_MAX:
        title = f"The first of {len(faults)} faults that {verb}"
    if is_one_family or len(faults) <= SUSPECTS_MAX:
        return tuple(_named(title, faults[:SUSPECTS_MAX], clock))

    latest_of_family = {fault.kind: fault for fault in faults}
    latest = sorted(latest_of_family.values(), key=lambda fault: fault.inject_ns)
    return tuple(_named(f"Of {len(faults)} faults that may matter, the last of each kind", latest, clock))


def _by_time(
    anomaly: Anomaly, history: History, events: Events, faults: Sequence[FaultWindow], spans: tuple[WitnessSpan, ...]
) -> Clues:
    """Return the clues that follow from when the operations of the witness happened."""
    timed = [span for span in spans if not span.is_initial]
    clock = history.clock
    wrong = proof.guilty(anomaly, timed) or timed[-1]
    before, after = _around(anomaly, wrong, history)
    if anomaly.kind == "stuck" and all(span.outcome != "ok" for span in spans) and (grant_ops := _last_grant(before)):
        spans = events.spans([*anomaly.witness, *(op.invocation.index for op in grant_ops)])
        return _of_stuck(spans, grant_ops[0], before, faults, clock)

    last_right = _last_right(before, after) if anomaly.kind == "stale read" else None
    loss_sentence = _lost(last_right, after, faults, clock) if last_right else ""
    active = active_faults(timed, faults)
    # Suspects are narrowed down only among several faults that kingslayer has recorded with their times.
    if len(active) <= 1 or not (history.faults and clock.unit):
        return Clues(
            spans,
            (*(active[-SUSPECTS_MAX:] or _last_before(timed, faults)),),
            (*_lines(loss_sentence), *_during(timed, wrong, faults, clock)),
            bool(loss_sentence),
        )

    last_right_events = [event.index for event in last_right.events] if last_right else []
    anomaly_onset = onset(structs.replace(anomaly, witness=(*anomaly.witness, *last_right_events)), history)
    # If no right answer is known, as in a witness of nodes' own statements, its first ok operation counts as one.
    if anomaly_onset.right_ns is None and timed[0] is not wrong and timed[0].outcome == "ok":
        anomaly_onset = anomaly_onset._replace(right_ns=min(timed[0].ends[0], anomaly_onset.wrong_ns))
    suspects, sentences = _narrowed(anomaly_onset, active, clock)
    return Clues(spans, suspects, (*_lines(loss_sentence), *sentences), bool(loss_sentence))


def is_alarm(anomaly: Anomaly, history: History) -> bool:
    """Return whether an anomaly's witness is a single log line or exit of a server."""
    if len(anomaly.witness) != 1 or not 0 <= anomaly.witness[0] < len(history.events):
        return False
    op = history.events[anomaly.witness[0]]
    return op.f in (LOG, ENDED) and not isinstance(op.process, int)


def _lines(sentence: str) -> tuple[str, ...]:
    return (sentence,) if sentence else ()


def _of_alarm(span: WitnessSpan, alarm_onset: Onset, faults: Sequence[FaultWindow], clock: TimeUnit) -> Clues:
    """Return the clues to an alarm.

    The span is moved to the alarm's true time, because its event was recorded only at the end of the run.
    """
    at_ns = alarm_onset.wrong_ns
    (time_text,) = clock.texts(alarm_onset.wrong_ns)

    # A span has each of its ends in three forms: in ns, as (ns, event index) for ordering, and as text.
    first_event = span.begins[1]
    begins = (at_ns, first_event)
    last_event = span.ends[1]
    ends = (at_ns, last_event)
    span = replace(span, start_ns=at_ns, end_ns=at_ns, begins=begins, ends=ends, start=time_text, end=time_text)

    suspects = sorted(alarm_onset.faults, key=lambda fault: fault.inject_ns)
    sentence = f"It happened by {words.moment(at_ns, clock)}."
    if faults and not suspects:
        sentence += " No fault came before it."
    return Clues((span,), (*suspects,), (sentence, *(_named("Just before", suspects, clock) if suspects else ())))


def _of_stuck(
    spans: tuple[WitnessSpan, ...],
    grant: RecordedOperation,
    before: Sequence[RecordedOperation],
    faults: Sequence[FaultWindow],
    clock: TimeUnit,
) -> Clues:
    """Return the clues to a stuck lock: its last known grant, possible later grants, and the faults since then."""
    sentence = f"The last known grant came at {words.moment(grant.end_ns, clock)}."
    later_takes = [op for op in before if op.row > grant.row and op.invocation.f in roles.CONTESTED_TAKES]
    if unknown_count := sum(op.outcome == "info" for op in later_takes):
        sentence += (
            f" After it, {words.amount(unknown_count, 'request')} had an unknown outcome, and may have been granted."
        )

    suspects = [fault for fault in faults if fault.end_ns is None or fault.end_ns >= grant.begin_ns][:SUSPECTS_MAX]
    return Clues(spans, (*suspects,), (sentence, *(_named("Then came", suspects, clock) if suspects else ())))


def _narrowed(
    anomaly_onset: Onset, active: Sequence[FaultWindow], clock: TimeUnit
) -> tuple[tuple[FaultWindow, ...], list[str]]:
    """Return the suspected faults, and sentences about them.

    The suspects are the faults between the last right answer and the first wrong one. If there are none or too many,
    the nearest faults are taken.
    """
    wrong_phrase = f"the first wrong answer came at {words.moment(anomaly_onset.wrong_ns, clock)}"
    right_phrase = (
        ""
        if anomaly_onset.right_ns is None
        else f"The proof's last right answer came at {words.moment(anomaly_onset.right_ns, clock)}"
    )
    sentence = (
        f"{right_phrase}, and {wrong_phrase.replace('answer came', 'one')}."
        if right_phrase
        else words.sentence(wrong_phrase)
    )

    between = [
        fault
        for fault in active
        if fault.inject_ns <= anomaly_onset.wrong_ns
        and (fault.end_ns is None or fault.end_ns >= (anomaly_onset.right_ns or 0))
    ]
    if 0 < len(between) <= SUSPECTS_MAX:
        return (*between,), [
            sentence,
            *_named("Active in this time" if right_phrase else "Active until then", between, clock),
        ]

    suspects = sorted(anomaly_onset.faults, key=lambda fault: fault.inject_ns)
    title = f"The nearest of {len(between)} faults" if between else "No fault was active then. Just before"
    return (*suspects,), [sentence, *(_named(title, suspects, clock) if suspects else ())]


def _during(
    spans: Sequence[WitnessSpan], wrong: WitnessSpan, faults: Sequence[FaultWindow], clock: TimeUnit
) -> list[str]:
    """Return which faults were active while the operations of a witness ran, or else which one came last before."""
    if active := active_faults(spans, faults)[-SUSPECTS_MAX:]:
        if all(fault.end_ns is not None and fault.end_ns < wrong.start_ns for fault in active):
            return _named("Before the wrong answer", active, clock)
        return _named("Active fault" if len(active) == 1 else "Active faults", active, clock)
    if last := _last_before(spans, faults):
        return _named("No fault was active. The last one", last, clock)
    return ["No fault was active."] if faults else []


def _last_before(spans: Sequence[WitnessSpan], faults: Sequence[FaultWindow]) -> list[FaultWindow]:
    """Return the last fault that began before some operations; nothing if there is none."""
    return [fault for fault in faults if fault.inject_ns <= spans[0].start_ns][-1:]


def _named(title: str, faults: Sequence[FaultWindow], clock: TimeUnit) -> list[str]:
    """Return one line for one fault, and a title with a line for each of several."""
    named = [
        f"#{fault.fault} {fault_text(fault)}{words.period(clock, fault.inject_ns, fault.end_ns)}" for fault in faults
    ]
    return [f"{title}: {named[0]}."] if len(named) == 1 else [f"{title}:", *(f"- {line}" for line in named)]


def _around(
    anomaly: Anomaly, wrong: WitnessSpan, history: History
) -> tuple[list[RecordedOperation], list[RecordedOperation]]:
    """Return the operations on the anomaly's key that began before the wrong operation, and then the remaining ones.

    Only the clues to a stale read or a stuck lock use them, so both lists are empty for other kinds.
    """
    if anomaly.kind not in ("stale read", "stuck"):
        return [], []
    rows = next((rows for key, rows in history.by_key() if freeze(key) == freeze(anomaly.key)), None)
    if rows is None:
        return [], []
    invocation_index = wrong.begins[1]
    wrong_position = int(history.columns.invoke[rows].searchsorted(invocation_index))
    before = rows[max(0, wrong_position - _AROUND_MAX) : wrong_position]
    after = rows[wrong_position : wrong_position + _AROUND_MAX]
    return [history.operation(row) for row in before], [history.operation(row) for row in after]


def _last_grant(before: Sequence[RecordedOperation]) -> list[RecordedOperation]:
    """Return the last grant of a lock, and the last thing that its process did with that lock."""
    grants = [op for op in before if op.answer and op.invocation.f in roles.CONTESTED_TAKES]
    if (grant := max(grants, key=lambda op: op.end_ns, default=None)) is None:
        return []
    holder_ops = [op for op in before if op.invocation.process == grant.invocation.process and op.row > grant.row]
    follow_ups = [op for op in holder_ops if op.invocation.f not in roles.CONTESTED_TAKES]
    return [grant, *follow_ups[-1:]]


def _last_right(
    before: Sequence[RecordedOperation], from_wrong: Sequence[RecordedOperation]
) -> RecordedOperation | None:
    """Return the last operation on a register that succeeded before the wrong read began, with another value.

    The wrong read is `from_wrong[0]`. Return None if that is no successful read, or if the key is no register.
    """
    if not (from_wrong and from_wrong[0].invocation.f == "read" and (wrong_answer := from_wrong[0].answer)):
        return None
    if any(op.invocation.f not in _OF_REGISTERS for op in (*before, *from_wrong)):
        return None
    candidates = (
        op for op in before if op.answer and op.end_ns <= from_wrong[0].begin_ns and _left(op) != wrong_answer.value
    )
    return max(candidates, key=lambda op: op.end_ns, default=None)


def _left(done: RecordedOperation) -> Any:
    """Return the value of a register after an operation that has succeeded."""
    invocation = done.invocation
    if invocation.f == "cas" and isinstance(invocation.value, list | tuple) and invocation.value:
        return invocation.value[-1]
    return invocation.value if invocation.f == "write" or done.answer is None else done.answer.value


def _seen(operations: Sequence[RecordedOperation]) -> Iterator[tuple[RecordedOperation, Any]]:
    """Yield the operations that saw a value of their register, each with that value."""
    for operation in operations:
        invocation = operation.invocation
        completion = operation.completion
        if operation.answer and invocation.f == "read":
            yield operation, operation.answer.value
        elif (
            operation.answer
            and invocation.f == "cas"
            and isinstance(invocation.value, list | tuple)
            and invocation.value
        ):
            yield operation, invocation.value[0]
        elif completion and completion.observed is not UNSET:
            yield operation, completion.observed


def _lost(
    right: RecordedOperation, after: Sequence[RecordedOperation], faults: Sequence[FaultWindow], clock: TimeUnit
) -> str:
    """Return a sentence if the value of the last right answer is gone for good; empty if it may only have been late.

    A later write may hide a value that was only late. So either the system has built on the old value, or servers
    have restarted in between, and no node was cut off or paused when the wrong read came.
    """
    value = _left(right)
    wrong = after[0]
    seen = list(_seen(after))
    if any(seen_value == value for _, seen_value in seen):
        return ""

    cas_used_old_value = any(op.answer and op.invocation.f == "cas" and old == _left(wrong) for op, old in seen)
    faults_between = [
        fault for fault in faults if fault.inject_ns <= wrong.end_ns and (fault.end_ns or wrong.end_ns) >= right.end_ns
    ]
    isolating_faults = (fault for fault in faults_between if fault.has(Effect.CUTS_LINKS) or fault.has(Effect.PAUSES))
    was_isolated = any((fault.end_ns or wrong.end_ns) >= wrong.begin_ns for fault in isolating_faults)
    if cas_used_old_value or (any(fault.has(Effect.RESTARTS) for fault in faults_between) and not was_isolated):
        at = f" at {words.moment(right.end_ns, clock)}" if clock.unit else ""
        return f"The value was {words.cut(words.full_text(value), 40)}{at}. That write is lost: no later answer has it."
    return ""
