"""The parts of docs/reference/scenarios.md that come from the scenarios' files, the conditions and the situations."""

from __future__ import annotations

from collections.abc import Iterable

from benchmarks.manual import key_tables
from benchmarks.manual.texts import codes, table, text_of
from kingslayer.harness.session.suite.catalog import HALVES
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.scenarios.conditions import WORDS, Conditions
from kingslayer.nemesis.scenarios.traits import ranked
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.situation import Situation


def _specs() -> dict[str, scenarios.ScenarioSpec]:
    return {name: scenarios.shipped(name).facts for name in sorted(scenarios.FILES)}


def mistakes(*, over_services: bool) -> str:
    """Return the table of the scenarios for nodes over a shared service, or of the others."""
    rows = [
        (f"`{name}`", spec.mistake, str(spec.nodes_min))
        for name, spec in _specs().items()
        if spec.services == over_services
    ]
    return table(("scenario", "the mistake that it looks for", "fewest nodes"), rows)


def not_in_suite() -> str:
    """Return the scenarios that even the full suite leaves out."""
    halves = [half for both in HALVES.values() for half in both]
    return codes(name for name, spec in _specs().items() if not (spec.suite or name in halves))


def conditions() -> str:
    """Return the table of the conditions and their words."""
    rows = [(name.replace("_", "-"), codes(WORDS[name]), text_of(Conditions, name)) for name in Conditions._fields]
    return table(("condition", "words", "what happens"), rows)


def situations(declared: Iterable[Situation]) -> str:
    """Return a table of situations."""
    return table(
        ("situation", "scenario", "needs"), ((row.sentence, f"`{row.scenario}`", row.needs) for row in declared)
    )


def groups() -> str:
    """Return the table of the words that stand for several workloads."""
    rows = [(f"`{trait}`", text_of(Trait, trait.name), codes(ranked([trait]))) for trait in Trait if ranked([trait])]
    return table(("group", "what its members have in common", "workloads, in order"), rows)


def keys_for_users() -> str:
    """Return the table of the keys of [scenario], without those that only the suite reads."""
    spec = scenarios.ScenarioSpec
    of_suite = [name for name in spec.__struct_fields__ if text_of(spec, name).startswith("For a built-in scenario")]
    return key_tables.keys(spec, hidden=of_suite)
