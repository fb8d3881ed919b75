"""The story of a script's key: each step with its answers, and what the specification allowed instead."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Final

from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.scripts import FAULT_BEGINS, Played, is_fault
from kingslayer.history.verdict import Anomaly
from kingslayer.reports import words
from kingslayer.reports.faults import fault_text
from kingslayer.reports.witness import WitnessSpan

SCRIPT_TITLE: Final = "The script, with its answers:"
WRONG: Final = "← WRONG"
STEPS_MAX: Final = 12
ANSWERS_MAX: Final = 4
"""How many steps are shown, and how many different answers in each."""


def script_story(
    anomaly: Anomaly, played: Played, calls: Sequence[WitnessSpan], wrong: WitnessSpan, history: History
) -> list[str]:
    """Return a title, and a line for each step up to the wrong answer. `calls` are those on the script's key."""
    last_event = max(anomaly.witness)
    step_lines = []
    played_count = len(played.bounds) - 1
    played_lines = played.lines[:played_count]
    for position, line in enumerate(played_lines):
        events = played.events_of(position)
        if events.start > last_event:
            break
        # The claim that gets a task may begin before the script does. It then counts as part of the first step.
        step_calls = [call for call in calls if max(call.index, played.bounds[0]) in events]
        answers = _answers(step_calls, wrong, history)
        if is_fault(line) or line == FAULT_BEGINS:
            answers = [*_faults(played, position, history), *answers]
        step_lines.append(f"- {line} → {'; '.join(answers)}" if answers else f"- {line}")
    if later_answers := _answers([call for call in calls if call.index >= played.bounds[-1]], wrong, history):
        step_lines.append(f"- after the script → {'; '.join(later_answers)}")

    if len(step_lines) > STEPS_MAX:
        step_lines[:-STEPS_MAX] = [f"- {words.amount(len(step_lines) - STEPS_MAX, 'earlier step')}"]
    kind = about(anomaly.kind)
    allowed = f"The specification allowed only {kind.allowed}." if kind.allowed else kind.rule
    return [*filter(None, (SCRIPT_TITLE, *step_lines, allowed))]


def _faults(played: Played, position: int, history: History) -> Iterator[str]:
    for fault in played.faults_at(position, history):
        yield fault_text(fault) + words.period(history.clock, fault.inject_ns, fault.end_ns)


def _answers(calls: Sequence[WitnessSpan], wrong: WitnessSpan, history: History) -> list[str]:
    """Describe the last answers of a step. Consecutive equal answers are merged, with their count."""
    answers = []
    for (did, is_wrong), group in itertools.groupby(calls, lambda call: (call.did, call.index == wrong.index)):
        first, *repeats = group
        text = f"at {words.moment(first.start_ns, history.clock)}, {did}"
        if repeats:
            text += f" ({len(repeats) + 1} times)"
        answers.append(f"{text} {WRONG}" if is_wrong else text)
    return answers if len(answers) <= ANSWERS_MAX else ["…", *answers[-ANSWERS_MAX:]]
