"""The checkers of eventually consistent sets and counters. Only the final reads must be right.

In a run, these are the reads of its final phase. In a file of Maelstrom, they have the member `:final? true`.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.linearizability.operations import require_known
from kingslayer.checkers.words import show
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import FINAL, FINAL_READ, RUN, freeze, freeze_all, thaw
from kingslayer.history.verdict import Verdict

ADDS: Final = ("add", "broadcast")
_READS: Final = ("read", FINAL_READ)
_UNMARKED: Final = "only final reads count, but the history has no final phase, and no read with `:final? true`"


class _Final(NamedTuple):
    """The final phase of a history.

    Attributes:
        begin_ns: when it began.
        reads: its successful reads.
        lacks: why it is too little evidence for a pass.
    """

    begin_ns: int
    reads: list[RecordedOperation]
    lacks: list[str]


class ConvergentSet:
    """In the end every node has every element. Operations: `add` or `broadcast` of an element, and `read` of a list.

    Detects: "lost element": a final read lacks an element that was confirmed, or read, before the final phase.

    Cannot detect: old reads before the final phase, duplicates, and elements that nobody added. Maelstrom allows them.

    Cost: linear in the sizes of the sets that were read.

    Why it is sound: nothing removes an element, and the nodes promise to agree after the recovery time. The final phase
    begins after that time, in which there were no partitions and no requests. If a file marks no read as final, its
    last read counts, as in Maelstrom.
    """

    name = "convergent set"

    def __init__(self, **_: object) -> None:
        """Ignore the search limits: this checker does not search."""

    def check(self, history: History) -> Verdict:
        """Look for every known element in every final read.

        Raises:
            UsageError, HistoryError: an operation is not one of a set.
        """
        _require(history, self.name, _READS, list | tuple | None, "a list")
        final = _final_phase(history) or _last_read(history)
        known = {element: op for element, op in _first_known(history).items() if op.end_ns < final.begin_ns}
        findings = []
        for read in final.reads:
            present = _elements(read)
            if missing := [element for element in known if element not in present]:
                first = known[missing[0]]
                element = show(thaw(missing[0]))
                did = "confirmed" if first.invocation.f in ADDS else "showed"
                summary = (
                    f"{first.invocation.node or 'the system'} {did} the element {element} to {first.who}, but the "
                    f"final read {_where(read)} lacks it. That read lacks {len(missing):,} of {len(known):,} elements"
                )
                why = f"But {element} is missing, and the time for recovery is over."
                findings.append(Finding("lost element", summary, events_of(first, read), wrong=read, why=why))
        return _verdict(self.name, history, final, findings, "Each final read has every confirmed element.")


class ConvergentCounter:
    """In the end every node has the sum of all additions. Operations: `add` of a small integer, and `read`.

    Detects: "counter out of bounds": a final read is not the sum of all confirmed additions and of some additions of
    unknown outcome.

    Cannot detect: wrong reads before the final phase, and mistakes that cancel each other.

    Cost: linear in the operations, and quadratic in the additions of unknown outcome.

    Why it is sound: as ConvergentSet. Each read may count other additions of unknown outcome.
    """

    name = "convergent counter"

    def __init__(self, **_: object) -> None:
        """Ignore the search limits: this checker does not search."""

    def check(self, history: History) -> Verdict:
        """Compare every final read with the possible sums.

        Raises:
            UsageError, HistoryError: an operation is not one of a counter.
        """
        _require(history, self.name, (*ADDS, *_READS), int, "an integer")
        final = _final_phase(history) or _Final(NEVER_COMPLETES, [], [_UNMARKED])
        adds = [op for op in history.operations(ADDS) if op.outcome != "fail"]
        confirmed = [op.invocation.value for op in adds if op.end_ns < final.begin_ns]
        unknown = [op.invocation.value for op in adds if op.end_ns >= final.begin_ns]
        sums = {sum(confirmed)}
        for delta in unknown:
            sums |= {total + delta for total in sums}
        why = f"the {len(confirmed):,} confirmed additions make {sum(confirmed)}"
        if unknown:
            why += f", and no choice among the {len(unknown):,} of unknown outcome explains the difference"
        findings = []
        for read in final.reads:
            if read.answer and read.answer.value not in sums:
                summary = f"the final read {_where(read)} returned {read.answer.value}, but {why}"
                findings.append(Finding("counter out of bounds", summary, read.events, wrong=read, why=f"But {why}."))
        return _verdict(self.name, history, final, findings, "Each final read is the sum of the additions.")


def stable_latencies_ns(history: History) -> list[int]:
    """Return for each element of a set how long reads still lacked it after it was known, as Jepsen's set-full does.

    Elements that the last read lacks never became stable. They are left out.
    """
    known = _first_known(history)
    reads = [op for op in history.operations(["read"]) if op.answer]
    stable = known.keys() & _elements(reads[-1]) if reads else set()
    latencies_ns = []
    # Go backwards, so that each element gets its latency from the last read that lacked it.
    for read in reversed(reads):
        absent = stable - _elements(read)
        latencies_ns += [max(0, read.begin_ns - known[element].end_ns) for element in absent]
        stable -= absent
    return latencies_ns + [0] * len(stable)


def _elements(op: RecordedOperation) -> set[Any]:
    """Return the elements that an operation proves to exist."""
    if op.answer is None:
        return set()
    return {freeze(op.invocation.value)} if op.invocation.f in ADDS else {*freeze_all(op.answer.value or ())}


def _first_known(history: History) -> dict[Any, RecordedOperation]:
    """Return for each added element the operation whose answer first proved it, in the order of these answers."""
    unproved = {freeze(op.invocation.value) for op in history.operations(ADDS) if op.outcome != "fail"}
    known: dict[Any, RecordedOperation] = {}
    for op in sorted(history.operations(), key=attrgetter("ret")):
        proved = unproved & _elements(op)
        known |= dict.fromkeys(proved, op)
        unproved -= proved
    return known


def _require(history: History, name: str, fs: Sequence[str], value_type: Any, type_name: str) -> None:
    """Check that the history has one key, and that the operations named `fs` have values of `value_type`."""
    require_known(history, name, (*ADDS, *_READS))
    for op in history.operations():
        event = op.invocation if op.invocation.f in ADDS else op.answer
        if event and event.f in fs and not isinstance(event.value, value_type):
            raise history.malformed(event, f"{show(event.value)} is not {type_name}")
        if op.invocation.key != history.columns.keys[0]:
            raise history.malformed(
                op.invocation, f"this event uses a second key, but only a single {name} can be checked"
            )


def _where(read: RecordedOperation) -> str:
    return f"on {read.invocation.node}" if read.invocation.node else f"of {read.who}"


def _final_phase(history: History) -> _Final | None:
    """Return the final phase; None for a file without one. A pass needs a final read on each node that has clients."""
    final_reads = list(history.operations([FINAL_READ]))
    run_events = [op for op in history.non_client_events if op.process == RUN]
    if final_reads:  # the reads themselves are marked as final
        begin_ns = final_reads[0].begin_ns
        reads = [op for op in final_reads if op.answer]
    elif run_events:  # a run records when its final phase begins, if it gets that far
        begin_ns = next((op.time for op in run_events if op.f == FINAL), NEVER_COMPLETES)
        reads = [op for op in history.operations(["read"]) if op.answer and op.begin_ns >= begin_ns]
    else:
        return None

    nodes_with_clients = {op.invocation.node for op in history.operations()}
    unread_nodes = nodes_with_clients - {read.invocation.node for read in reads}
    if not unread_nodes:
        return _Final(begin_ns, reads, lacks=[])

    reason = "no final read succeeded"
    names = sorted(node for node in unread_nodes if node)  # an imported history may name no nodes
    if names:
        reason += f" on {', '.join(names)}"
    return _Final(begin_ns, reads, lacks=[reason])


def _last_read(history: History) -> _Final:
    """Return the last successful read as the final phase."""
    reads = [op for op in history.operations(["read"]) if op.answer]
    return _Final(reads[-1].begin_ns, reads[-1:], []) if reads else _Final(NEVER_COMPLETES, [], ["no read succeeded"])


def _verdict(name: str, history: History, final: _Final, findings: Sequence[Finding], proved: str) -> Verdict:
    """Return the verdict. A pass needs a confirmed addition, and all confirmations must precede the final reads."""
    ends_ns = [op.end_ns for op in history.operations(ADDS) if op.answer]
    reasons = [*final.lacks]
    if not ends_ns:
        reasons.append("no addition was confirmed")
    elif max(ends_ns) >= final.begin_ns:
        reasons.append("an addition was confirmed only after the final reads had begun")
    if reasons and not findings:
        return Verdict(status="unknown", engine="final reads", reasons=tuple(reasons))
    return verdict_of(name, findings, engine="final reads", proved=proved, situations={"final_reads": len(final.reads)})
