"""Counts the database statements that a run has seen, and those that its faults have hit.

The fault `statement` puts a relay between the servers and their database, which refuses, delays or otherwise disturbs
statements.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.op import INJECT
from kingslayer.history.verdict import Verdict

SEEN: Final = "statements_seen"
HIT: Final = "statements_hit"
"""Counts the statements that each action of the run has hit, as far as it applies to them."""
HIT_BY: Final = "hit_by_"
AT_LEASE: Final = "statements at the lease"
"""The name of the check that lists, as its reason, the statements that the key of the lease has matched."""
NAMED_MAX: Final = 3


class _Injected(msgspec.Struct):
    """The value of a fault's injection: the statements that the relay saw and hit, or what it did instead."""

    action: str = ""
    seen: list[str] = []
    hits: dict[str, int] = {}
    fallback: str = ""
    is_complete: bool = True
    lease: bool = False


class StatementCoverage:
    """Says how much the faults of the family `statement` have covered.

    Detects: nothing. A statement that an action never hit is a gap, and so is a protocol that the relay cannot parse.

    Cannot detect: statements that the replicas never sent.

    Cost: one pass over the events of the harness.

    Why it is sound: it never changes a verdict.
    """

    name = "statements"

    def check(self, history: History) -> Verdict:
        """Return a valid verdict with the counts and the gaps."""
        fault_numbers = {fault.fault for fault in history.faults if fault.kind == "statement"}
        injections = (op for op in history.non_client_events if (op.f, op.type) == (INJECT, "ok"))
        faults = [history.value(op, _Injected) for op in injections if op.key in fault_numbers]
        seen = {name for fault in faults for name in fault.seen}
        seen_after_start = {name for fault in faults if fault.action != "start" for name in fault.seen}

        # Find, for each action, the statements that it could have hit and did not.
        eligible: dict[str, set[str]] = defaultdict(set)
        hit: dict[str, set[str]] = defaultdict(set)
        for fault in faults:
            eligible[fault.action].update(fault.seen if fault.action in ("conflict", "start") else seen_after_start)
            hit[fault.action].update(fault.hits)
        missed = {action: sorted(eligible[action] - names) for action, names in hit.items()}

        results = []
        if seen:
            never_missed = seen.difference(*missed.values())
            counts = {SEEN: len(seen), HIT: len(never_missed)}
            counts |= {HIT_BY + action: len(names) for action, names in hit.items()}
            results.append(checks.passed(self.name, **counts))
        if at_lease := sorted({name for fault in faults if fault.lease for name in fault.hits}):
            results.append(replace(checks.passed(AT_LEASE, statements=len(at_lease)), why="; ".join(at_lease)))
        for action, missed_names in missed.items():
            if missed_names:
                examples = "; ".join(missed_names[:NAMED_MAX])
                why = f"`{action}` missed {len(missed_names)} of {len(eligible[action])} statements, such as {examples}"
                results.append(checks.gap(f"statement action {action}", why))
        if not all(fault.is_complete for fault in faults):
            why = "the restarts ended before each step of a start had failed once"
            results.append(checks.gap("statement action start", why))
        if fallbacks := " and ".join(sorted({fault.fallback for fault in faults if fault.fallback})):
            why = (
                "a service uses TLS, is neither PostgreSQL nor Redis, gets too many statements, "
                f"or has no NAT in its kernel, so {fallbacks} hit its queries by chance"
            )
            results.append(checks.gap("each statement", why))
        return verdict_of(self.name, (), checks=results or [checks.gap(self.name, "the replicas sent no statement")])
