"""Gives a stored run the scenario that its release played."""

from __future__ import annotations

from contextlib import suppress

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.scenarios import ScenarioSpec, scenario_in
from kingslayer.options.config import RunRecord


def unrecorded_scenario(record: RunRecord) -> ScenarioSpec | None:
    """Return the scenario of a run from before 0.4.0, which stored only its name; None if there is no such scenario."""
    with suppress(UsageError):
        if scenario := scenario_in(record.config.nemesis):
            return scenario.facts
    return None
