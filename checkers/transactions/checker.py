"""The checkers of transactions: list-append and rw-register."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.transactions.facts import NEVER_WRITTEN, Facts, key_name
from kingslayer.checkers.transactions.graph import Step
from kingslayer.checkers.transactions.levels import OF_LEVELS, STRONGEST, Edge, Level, Stage, level
from kingslayer.checkers.transactions.lists import facts_of_lists
from kingslayer.checkers.transactions.records import READ, Transactions, transactions_of
from kingslayer.checkers.transactions.registers import facts_of_registers
from kingslayer.checkers.words import show
from kingslayer.history import History, Operation
from kingslayer.lines import without_collections
from kingslayer.verdict import Link, Verdict

_REASONS: Final = {
    Edge.WW: "{one} wrote {key} before {other}",
    Edge.WR: "{other} read from {key} what {one} had written",
    Edge.RW: "{one} read {key} before {other} wrote it",
    Edge.UPDATE: "{one} read {key} and wrote it before {other} wrote it",
    Edge.PROCESS: "{one} came before {other} in the same process",
    Edge.REALTIME: "{one} ended before {other} began",
}
_LINKS: Final = {
    Edge.WW: "wrote {key} before",
    Edge.WR: "wrote {key} for",
    Edge.RW: "read {key} before the write of",
    Edge.UPDATE: "replaced {key} before",
    Edge.PROCESS: "was in one process before",
    Edge.REALTIME: "ended before",
}
"""The same for a picture, where they stand between the two transactions."""
_BECAUSE: Final = _REASONS | {
    Edge.WR: "{other} saw what {one} had written to {key}",
    Edge.RW: "{one} read {key} and did not see the {value} that {other} wrote there",
}
"""The same for the steps of a report."""
_REASONS_MAX: Final = 5
"""A verdict names so many keys that are undecided."""
_SHOWN_MAX: Final = 8
"""A sentence tells so many steps of a cycle."""


class ListAppend:
    """Isolation of transactions that append to lists and read them.

    Each operation has the value [["append", key, element], ["r", key, list], …]. No element is appended to a list
    twice. The lists are empty at first.

    Detects, if the level forbids it:

    - aborted and intermediate reads (G1a, G1b), lost updates, and transactions that contradict themselves;
    - cycles of dependencies (G0, G1c, G-single, G-nonadjacent, G2-item), also with the order of processes or of real
      time.

    Cannot detect: anomalies of queries over ranges of keys, and orders that no read shows.

    Cost: linear in the transactions and in the lengths of the lists that were read.

    Why it is sound: each dependency holds in every order that the level allows. A read shows all earlier versions of a
    list, and an append that no read shows came after the longest version that was read. A transaction of unknown
    outcome counts only if somebody saw its writes. So a cycle means that no such order exists. For snapshot isolation,
    see Cerone and Gotsman, "Analysing Snapshot Isolation" (JACM 2018): it forbids exactly the cycles in which no two
    anti-dependencies follow each other.

    Args:
        consistency: the name of a level; see levels.LEVELS.
        is_complete: the history has all writes, as that of a run does. Then a "value never written" is an anomaly, too.

    Raises:
        UsageError: there is no such level.
    """

    model: ClassVar[str] = "list-append"
    write: ClassVar[str] = "append"

    def __init__(self, consistency: str = STRONGEST, *, is_complete: bool = False, **_: object) -> None:
        self.name = self.model
        self._consistency = consistency
        self._is_complete = is_complete
        self._level = level(consistency)

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: an operation is no such transaction.
        """
        with without_collections():
            return self._check(history)

    def _check(self, history: History) -> Verdict:
        transactions = transactions_of(history, self.write)
        facts = self.facts(transactions, self._level)
        facts.in_order(self._level.order)
        found = [each for each in facts.findings if each.kind in self._level.others or each.kind not in OF_LEVELS]
        found = [each for each in found if self._is_complete or each.kind != NEVER_WRITTEN]
        found += _cycles(transactions, facts, self._level)
        if facts.undecided and not found:
            return Verdict(status="unknown", engine=self.model, reasons=tuple(facts.undecided.values())[:_REASONS_MAX])
        return verdict_of(
            self.name,
            found,
            engine="cycles of dependencies",
            proved=f"No transaction contradicts the level {self._consistency}.",
            reasons=[_strange(facts.strange)] if facts.strange and not self._is_complete else (),
        )

    @staticmethod
    def facts(transactions: Transactions, level: Level) -> Facts:
        """Return what the transactions prove; see facts_of_lists."""
        return facts_of_lists(transactions, level)


class RwRegister(ListAppend):
    """Isolation of transactions that write to registers and read them.

    Each operation has the value [["w", key, value], ["r", key, value], …]. No value is written to a register twice.
    The registers are null at first.

    Detects: what ListAppend detects, but fewer cycles: a write does not show which version it replaced.

    Cannot detect: further, anomalies that rest on the order of two writes, unless a transaction read the first value
    before it wrote the second one, or the level asks for the order of processes or of real time.

    Cost: linear in the transactions.

    Why it is sound: like ListAppend. If a transaction read one value and then wrote another one, the second version
    came later: otherwise the two transactions would depend on each other, which every level that uses this forbids.
    """

    model = "rw-register"
    write = "w"

    @staticmethod
    def facts(transactions: Transactions, level: Level) -> Facts:
        """Return what the transactions prove; see facts_of_registers."""
        return facts_of_registers(transactions, level)


def _strange(count: int) -> str:
    values = "1 value was" if count == 1 else f"{count} values were"
    return f"{values} read that no transaction here had written. Such a read proves nothing; is the history complete?"


def _cycles(transactions: Transactions, facts: Facts, level: Level) -> list[Finding]:
    """Return the cycles of the simplest kind that the level forbids, if there are any."""
    if not any(True for _ in facts.graph.cycles(level.cycles[-1], level.order)):
        return []
    for order in dict.fromkeys((Edge(0), level.order)):
        for stage in level.cycles:
            if found := [_finding(transactions, facts, steps, stage) for steps in facts.graph.cycles(stage, order)]:
                return found
    raise AssertionError("the last kind of cycle includes all others")


def _finding(transactions: Transactions, facts: Facts, steps: Sequence[Step], stage: Stage) -> Finding:
    keys = {step.key: facts.name(step.key) if step.key >= 0 else "" for step in steps}
    names = {number: f"T{count}" for count, number in enumerate(dict.fromkeys(step.source for step in steps), 1)}
    reasons = [
        _REASONS[step.kind].format(one=names[step.source], other=names[step.target], key=keys[step.key])
        for step in steps[:_SHOWN_MAX]
    ]
    more = f", and {len(steps) - _SHOWN_MAX} more such steps lead back to T1" if len(steps) > _SHOWN_MAX else ""
    operations = {number: transactions.history.operation(number) for number in names}
    begins = transactions.history.clock.texts(*(operation.begin_ns for operation in operations.values()))
    who = [
        f"{name} is of {operation.who}" + (f" at {begin}" if begin else "")
        for name, operation, begin in list(zip(names.values(), operations.values(), begins, strict=True))[:_SHOWN_MAX]
    ]
    none = "neither" if len(names) == 2 else "none of them"
    summary = f"{', and '.join(reasons)}{more}: {none} can be first. {'; '.join(who)}"
    kind = stage.name
    if stage.apart and sum(step.kind is Edge.RW for step in steps) > 1:
        kind = "read skew (G-nonadjacent)"
    for order, name in ((Edge.PROCESS, "process"), (Edge.REALTIME, "realtime")):
        if any(step.kind is order for step in steps):
            kind = kind.replace(")", f"-{name})")
    links = (
        Link(
            operations[step.source].invocation.index,
            operations[step.target].invocation.index,
            _LINKS[step.kind].format(key=keys[step.key]),
            _because(step, names, operations, keys[step.key]),
        )
        for step in steps
    )
    wrong = next((operations[step.source] for step in steps if step.kind is Edge.RW), None)
    ordered = {step.key for step in steps if step.kind is Edge.WW} & facts.longest_readers.keys()
    readers = (transactions.history.operation(facts.longest_readers[key]) for key in ordered)
    events = events_of(*operations.values(), *readers)
    return Finding(kind, summary, events, cycle=() if more else tuple(links), wrong=wrong)


def _because(step: Step, names: Mapping[int, str], operations: Mapping[int, Operation], key: str) -> str:
    one, other = (f"{names[number]} ({operations[number].who})" for number in (step.source, step.target))
    parts = (operations[step.target].answer or operations[step.target].invocation).value
    written = [show(value) for f, name, value in parts if f not in READ and key_name(name) == key] or ["value"]
    return _BECAUSE[step.kind].format(one=one, other=other, key=key, value=written[-1])
