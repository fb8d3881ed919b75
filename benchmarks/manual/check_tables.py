"""The reference's tables of what faults excuse, and of what the specifications allow."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from benchmarks.manual.texts import codes, table
from kingslayer.checkers.excuses import EXCUSES


def excuses() -> str:
    """Return the table of excuses."""
    rows = []
    for excuse in EXCUSES:
        where = f"the nodes that the fault hit, {excuse.window.value}" if excuse.window else "everywhere"
        if excuse.ends_with_recovery:
            where += ", unless the node has recovered"
        symptoms = "; ".join(f"{kind.value[1]} (*{kind.value[0]}*)" for kind in excuse.kinds)
        rows.append((codes(excuse.effects) or "no fault", where, symptoms, excuse.why))
    return table(("effect", "where and when", "what it excuses (*check*)", "why"), rows)


def specification(noun: str, rules: Iterable[Any]) -> str:
    """Return the table of what the requests about a hold or a task may answer and do."""
    rows = [(rule.request, ", ".join(rule.standings), rule.answer, rule.effect, rule.unless) for rule in rules]
    return table(("request", f"finds the {noun}", "answer", "effect", "not with"), rows)
