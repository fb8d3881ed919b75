"""The checkers of transactions: list-append and rw-register."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from typing import Any, ClassVar, Final

import numpy as np
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.checkers.findings import MAX_REPORTED, Finding, verdict_of
from kingslayer.checkers.telling_answers import READS_AFTER_A_WRITE, count_after
from kingslayer.checkers.transactions.cycles import known_cycles
from kingslayer.checkers.transactions.decision import QUICK_STEPS, LevelDecision, decide
from kingslayer.checkers.transactions.explanation import explained, ruled_out
from kingslayer.checkers.transactions.facts import NEVER_WRITTEN, Facts
from kingslayer.checkers.transactions.levels import DECIDED, STRONGEST, Level, level, names_in, stronger
from kingslayer.checkers.transactions.lists import facts_of_lists
from kingslayer.checkers.transactions.records import TransactionTable, transactions_of
from kingslayer.checkers.transactions.registers import facts_of_registers
from kingslayer.checkers.transactions.search import Effort
from kingslayer.history.columns import OK
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict, merge

EXACT_MAX: Final = 1000
"""Up to this many transactions, only the time limit ends the search."""
TIME_LIMIT_S: Final = 60.0
LONG: Final = 20_000
STEPS: Final = LONG * QUICK_STEPS
STEPS_PER_TRANSACTION: Final = 40
"""Without a time limit, the search of a longer history gets STEPS, which take a few seconds. From LONG transactions on,
it gets this many steps for each, and takes about as long as the rest of the check."""

_ENGINE: Final = "cycles of dependencies"
_REASONS_MAX: Final = 5
"""A verdict names at most this many undecided keys."""


class ListAppend:
    """Isolation of transactions that append to lists and read them.

    Each operation has the value [["append", key, element], ["r", key, list], …]. No element is appended to a list
    twice.

    Detects: values that nobody wrote, and if the level forbids it:

    - aborted, intermediate and future reads, lost updates, and transactions that contradict themselves;
    - cycles of dependencies (G0, G1c, G-single, G-nonadjacent, G2-item), also with the order of processes or of real
      time, and also if every order of the writes that no read shows has such a cycle;
    - fractured reads and violations of causality.

    Cannot detect: anomalies of queries over ranges of keys. Some levels are checked only in part (see levels), and the
    search of a long history may end early. A level that was not proved is unknown.

    Cost: O(n log n), and linear in the lists that were read, if the order of real time nearly explains the history.
    From snapshot isolation on, the problem is NP-complete, and cursor stability of registers needs the same search. The
    other levels above read-committed are quadratic, with a small factor.

    Why it is sound: each dependency holds in every order that the level allows. A read shows all earlier versions of a
    list, and an append that no read shows came after the longest version that was read. A transaction of unknown
    outcome counts only if somebody saw its writes. So a cycle means that no such order exists. For snapshot isolation,
    see Cerone and Gotsman, "Analysing Snapshot Isolation" (JACM 2018): it forbids exactly the cycles in which no two
    anti-dependencies follow each other. The search gives up an order only for such a cycle.

    Args:
        consistency: the name of a level, or of several with commas between them; see levels.LEVELS.
        is_complete: the history has all writes. Otherwise a value that nobody wrote is not an anomaly.
        initial: what each key held at first; None: nothing.
        time_limit_s: a search that takes longer ends as unknown; None: see EXACT_MAX.

    Raises:
        UsageError: there is no such level, or a key cannot hold the initial value.
    """

    model: ClassVar[str] = "list-append"
    write: ClassVar[str] = "append"

    def __init__(
        self,
        consistency: str = STRONGEST,
        *,
        is_complete: bool = True,
        initial: Any = None,
        time_limit_s: float | None = None,
        **_: object,
    ) -> None:
        if self.write == "append" and not isinstance(initial, list | None):
            raise UsageError(
                f"--initial {json.dumps(initial)} is not a valid initial value for the model {self.model}",
                "give a list",
            )
        self.name = self.model
        self._levels = {name: level(name) for name in names_in(consistency) or [STRONGEST]}
        self._given = {"is_complete": is_complete, "initial": initial}
        self._time_limit_s = time_limit_s

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: an operation is not a valid transaction.
            UsageError: the initial value seems to give each key a value of its own.
        """
        deadline_s = time.monotonic() + (self._time_limit_s or TIME_LIMIT_S)
        with without_collections():
            transactions = transactions_of(history, self.write)._replace(**self._given)
            _refuse_initial_by_key(transactions)
            count = len(transactions.rows)
            is_timed = self._time_limit_s is not None or count <= EXACT_MAX
            steps = STEPS if count < LONG else STEPS_PER_TRANSACTION * count
            effort = Effort(deadline_s=deadline_s) if is_timed else Effort(steps, deadline_s)
            verdict = merge(self._verdict(transactions, name, effort) for name in self._needed())
        anomalies = _unique(verdict.anomalies)
        reasons = _unique(verdict.reasons)
        return replace(verdict, anomalies=anomalies, reasons=reasons, situations=_situations(transactions))

    def _needed(self) -> list[str]:
        """Return the requested levels that no other requested level implies.

        Some levels are checked only in part, and are proved through the level `stronger(name)`. Such a level is left
        out only if another level implies that stronger level.
        """
        names = [*self._levels]
        for name in [*names][::-1]:
            level_to_prove = DECIDED.get(stronger(name), self._levels[name])
            if any(other != name and self._levels[other].implies(level_to_prove) for other in names):
                names.remove(name)
        return names

    def _verdict(self, transactions: TransactionTable, name: str, effort: Effort) -> Verdict:
        """Return the verdict for the isolation level `name`."""
        decision = decide(transactions, self._levels[name], effort)
        facts = decision.facts
        reasons = _unwritten_value_remarks(transactions, facts)
        if decision.status == "invalid":
            transactions = transactions.without([*facts.undecided])
            findings = _findings(transactions, self._levels[name], decision, effort)
            reasons.append(_ruled_out(transactions, name, findings, effort))
            return verdict_of(self.name, findings, engine=_ENGINE, reasons=reasons)

        if facts.undecided:
            return Verdict(status="unknown", engine=self.model, reasons=tuple(facts.undecided.values())[:_REASONS_MAX])
        if decision.status == "unknown":
            reasons.append(_open(transactions, self._levels[name], decision))
        elif stronger(name) and decide(transactions, level(stronger(name)), effort).status != "valid":
            implied_levels = [decided for decided, weaker in DECIDED.items() if self._levels[name].implies(weaker)]
            reasons.append(
                f"{name} is checked only in part: the transactions keep the weaker level {implied_levels[-1]}, "
                f"but the stronger level {stronger(name)} was not proved"
            )
        else:
            proved = f"The transactions keep the level {name}."
            return verdict_of(self.name, [], engine=_ENGINE, proved=proved, reasons=reasons)
        return Verdict(status="unknown", engine=_ENGINE, reasons=tuple(reasons))

    @staticmethod
    def facts(transactions: TransactionTable, level: Level) -> Facts:
        """Return what the transactions prove; see facts_of_lists."""
        return facts_of_lists(transactions, level)


class RwRegister(ListAppend):
    """Isolation of transactions that write to registers and read them.

    Each operation has the value [["w", key, value], ["r", key, value], …]. No value is written to a register twice.

    Detects, Cannot detect: as ListAppend.

    Cost: as ListAppend. A write does not show which version it replaced, so the search has more to do.

    Why it is sound: like ListAppend. If a transaction read one value and then wrote another one, the second version
    came later: otherwise the two transactions would depend on each other. At read-uncommitted, which allows that, this
    order is part of what the level means here, as with Elle's `wfr-keys?`. In Adya's model, a transaction sees its own
    writes. So another one's version between two of its writes is a write cycle. That rule is not applied if the history
    shows that the store buffers writes until the commit.
    """

    model = "rw-register"
    write = "w"

    @staticmethod
    def facts(transactions: TransactionTable, level: Level) -> Facts:
        """Return what the transactions prove; see facts_of_registers."""
        return facts_of_registers(transactions, level)


def _unique(items: Sequence[Any]) -> tuple[Any, ...]:
    """Return the items without duplicates, in their order."""
    return tuple(item for at, item in enumerate(items) if item not in items[:at])


def _findings(transactions: TransactionTable, level: Level, decision: LevelDecision, effort: Effort) -> list[Finding]:
    """Return the anomalies of an invalid decision: from the inferred order of writes, or from keys and known cycles."""
    if decision.near is not None:  # the decision rests on an inferred order of writes
        return [explained(transactions, level, decision.near, effort.deadline_s)]
    kinds = {finding.kind for finding in decision.findings}
    return [*decision.findings, *(cycle for cycle in known_cycles(decision.facts, level) if cycle.kind not in kinds)]


def _ruled_out(transactions: TransactionTable, name: str, findings: Sequence[Finding], effort: Effort) -> str:
    """Write which levels the transactions break. Of a long history, only the witnesses are looked at."""
    if any(finding.kind == NEVER_WRITTEN for finding in findings):
        return "the history rules out every level"
    if len(transactions.rows) > EXACT_MAX:
        first_of_each_kind = {finding.kind: finding for finding in findings[::-1]}.values()
        events = [event for finding in (*first_of_each_kind, *findings[:MAX_REPORTED]) for event in finding.events]
        transactions = transactions.only(transactions.numbers_of(events))
    names = ruled_out(transactions, level(name), effort.deadline_s) or [name]
    return f"the history rules out {', '.join(names)} and every stronger level"


def _situations(transactions: TransactionTable) -> dict[str, int]:
    """Count the reads of a key in transactions that began after a write of that key had committed."""
    columns = transactions.history.columns
    parts = transactions.parts
    rows = transactions.rows[parts.number]
    writes = ~parts.is_read & (columns.outcome[rows] == OK)
    count = count_after(parts.key, columns.invoke[rows], columns.complete[rows], parts.is_read, writes)
    return {READS_AFTER_A_WRITE: count}


def _refuse_initial_by_key(transactions: TransactionTable) -> None:
    """Refuse an --initial that maps keys to values. Every key would start with that whole map, and be read wrongly."""
    initial = transactions.initial
    parts = transactions.parts
    # A map that also occurs as a value in the history is a real initial value.
    if not isinstance(initial, dict) or freeze(initial) in map(freeze, parts.values):
        return
    if {name.lstrip(":") for name in initial} & {str(key).lstrip(":") for key in parts.keys}:
        hint = "to give the keys different initial values, begin the history with a transaction that writes them"
        raise UsageError(
            "--initial takes one value for all keys, but was given an object with a separate value for each key", hint
        )


def _unwritten_value_remarks(transactions: TransactionTable, facts: Facts) -> list[str]:
    """Return a remark if values that nobody wrote were passed over."""
    values = "1 value was" if facts.strange == 1 else f"{facts.strange} values were"
    remark = f"{values} read that no transaction here had written. Such a read proves nothing; is the history complete?"
    return [remark] if facts.strange and not transactions.is_complete else []


def _open(transactions: TransactionTable, level: Level, decision: LevelDecision) -> str:
    """Return a sentence that says what the search left undecided."""
    assert decision.near is not None
    count = len(transactions.rows)
    what = "whether some order of the writes explains all reads" if level.is_searched else "what reads must see"
    nearest = min(int(np.min(decision.near)), count - 1)
    event = transactions.operation(nearest).invocation.index
    return (
        f"it is undecided {what}: the search ended near event {event}. To search for longer, give --time-limit SECONDS"
    )
