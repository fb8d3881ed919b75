"""Finds the episodes that a run has really played."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.history.history import History
from kingslayer.nemesis.scenarios.conditions import (
    FAMILY_OF,
)
from kingslayer.options.config import Schedule


def played_episodes(episodes: Sequence[str], schedule: Schedule, history: History) -> tuple[str, ...]:
    """Return the conditions of each episode in which every planned fault family has struck."""
    struck = {fault.fault for fault in history.faults if fault.verified and not fault.why_harmless}
    played = []
    for number, text in enumerate(episodes, 1):
        kinds = {step.kind for step in schedule.steps if step.episode == number and step.fault in struck}
        families = {FAMILY_OF[word] for word in text.split("+") if word in FAMILY_OF}
        if kinds and families <= kinds:
            played.append(text)
    return tuple(played)
