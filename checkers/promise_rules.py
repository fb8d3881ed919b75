"""Applies the rules that the promises of a built-in primitive name."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from kingslayer.checkers.findings import Finding
from kingslayer.primitives.primitive import Primitive
from kingslayer.promises.row import Promise, Promised
from kingslayer.promises.rule import BuiltInRule, RuleScope


class PromiseRules:
    """The rules of one scope to which a service is held. A rule that several promises share is applied once."""

    def __init__(self, primitive: Primitive, promised: Promised, scope: RuleScope = RuleScope.KEY) -> None:
        promise_to_blame: dict[BuiltInRule, Promise | None] = {}
        for promise in primitive.promises:
            for rule in promise.rules:
                if not isinstance(rule, BuiltInRule) or rule.scope is not scope:
                    continue
                needed_facts = promise.needs if rule.needs is None else rule.needs
                if promised.facts.issuperset(needed_facts):
                    promise_to_blame[rule] = promise if rule.names_promise else None
        self._rules = [
            (rule.loaded, promise_to_blame[rule]) for rule in sorted(promise_to_blame, key=attrgetter("rank"))
        ]

    def findings(self, readings: Iterable[object]) -> list[Finding]:
        """Apply each rule to each input, such as one task's operations. Mark findings with the rule's promise."""
        findings = []
        for reading in readings:
            for function, promise in self._rules:
                for finding in function(reading):
                    findings.append(finding._replace(promise=promise) if promise else finding)
        return findings
