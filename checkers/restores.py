"""Judges registers, lists and sets in a run whose data has gone back to a backup.

Detects: whatever the checker detects within one era. After a restore, that includes a value that nobody ever wrote, two
different old values of one key, and an old value that outlives a new write. If the restore names its backup, it also
includes the loss of a change that was acknowledged before that backup began.

Cannot detect: anything about the answers during a restore. Unless it names its backup: a restore that is older than
that, or that has lost some keys.

Cost: one check of each era, and one of the whole run. A run without a restore costs nothing.

Why it is sound: keys are independent, and an era begins with some state that each key once had. The era's history keeps
exactly those earlier changes that its answers have seen, so they explain that state. A change that was open or of
unknown outcome at either end of the era may take effect at any time, or never. A read that was open there is left out.
A backup holds a state from some moment after it began, so it reflects each earlier change of its own era.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers.linearizability.checker import Linearizable
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import Op, freeze
from kingslayer.history.restores import Era, Restore, backup_of, eras_between, restores_in
from kingslayer.history.verdict import Verdict, merge

WORKLOADS: Final = ("register", "append", "set")
"""The workloads that can be judged across a restore. The others have state that spans keys, or that clients hold."""

_ADDITIONS: Final = ("append", "add")


class _Seen(NamedTuple):
    """A frozen value that an operation has found in a register. It is not certain if the outcome is unknown."""

    value: Any
    operation: RecordedOperation
    is_certain: bool


def checked_by_era(name: str, check: Callable[[History], Verdict], history: History) -> Verdict:
    """Return the verdict of the checker with this name. That of the workload's objects judges each era by itself."""
    restores = restores_in(history.non_client_events) if name == Linearizable.name else []
    if not restores:
        return check(history)

    eras = eras_between(restores)
    backups = [None, *(backup_of(restore, history.non_client_events) for restore in restores)]
    histories = [
        _history_of(era, _backed_up(backup, eras), history) for era, backup in zip(eras, backups, strict=False)
    ]
    verdicts = [*map(check, histories)]
    for restore, backup, era, of_era in zip(restores, backups[1:], eras[1:], histories[1:], strict=False):
        if backup is None and not _shows_old_data(era, of_era):
            verdicts.append(_nothing_restored(name, restore))
    situations: dict[str, int] = defaultdict(int)
    for verdict in verdicts:
        for situation, count in verdict.situations.items():
            situations[situation] += count

    whole = merge([*_lacking_evidence(name, restores[-1], history), *verdicts])
    proved = tuple(f"{sentence} That holds before and after each restore." for sentence in whole.proved)
    is_excuse_needed = not whole.anomalies and bool(check(history).anomalies)
    excuses = [_excuse(name, restores)] if is_excuse_needed else []
    return replace(whole, situations=dict(situations), proved=proved, checks=(*whole.checks, *excuses))


def _backed_up(backup: Op | None, eras: Sequence[Era]) -> Era:
    """Return the part of the run whose changes a backup must reflect. It is empty if the backup is not known."""
    era = next((era for era in eras if backup and era.has([backup])), None)
    return Era(era.after, backup.index) if era and backup else Era(0, 0)


def _shows_old_data(era: Era, of_era: History) -> bool:
    """Return whether an era's history has needed an earlier change to explain its answers."""
    return any(operation.answer and operation.answer.index < era.after for operation in of_era.operations())


def _nothing_restored(name: str, restore: Restore) -> Verdict:
    (begin,) = seconds(restore.begun.time)
    why = (
        f"no answer shows that the restore at {begin} brought any data back. Take the backup in "
        "`with run.backing_up() as backup:`, and name it in `run.restoring(backup)`"
    )
    return _unknown(checks.not_checked(name, why))


def _unknown(missing: checks.Check) -> Verdict:
    return Verdict(status="unknown", reasons=(missing.why,), cause=missing.cause, checks=(missing,))


def _excuse(name: str, restores: Sequence[Restore]) -> checks.Check:
    times = " and ".join(seconds(*(restore.begun.time for restore in restores)))
    return checks.excused(name, f"the test says that it restored a backup at {times}", ())


def _lacking_evidence(name: str, last: Restore, history: History) -> list[Verdict]:
    """Return an unknown verdict, unless the last restore was finished and has left data that could be read."""
    begun, done = last
    (begin,) = seconds(begun.time)
    if done is None:
        missing = checks.not_checked(name, f"the restore that began at {begin} was not finished")
    elif not any(read.answer and read.invocation.index > done.index for read in history.operations(["read"])):
        why = f"no read succeeded after the restore that began at {begin}"
        missing = checks.not_checked(name, why, Cause.TOO_FEW_OPERATIONS)
    else:
        return []
    return [_unknown(missing)]


def _history_of(era: Era, backed_up: Era, history: History) -> History:
    """Return the history that a checker must accept for an era. Its events keep their indexes."""
    operations_by_key = defaultdict(list)
    for operation in history.operations():
        if operation.invocation.index < era.before:
            operations_by_key[freeze(operation.invocation.key)].append(operation)

    events = [*history.non_client_events]
    for operations in operations_by_key.values():
        events += _events_of_key(era, backed_up, operations)
    return history.rewritten(sorted(events, key=attrgetter("index")))


def _events_of_key(era: Era, backed_up: Era, operations: Sequence[RecordedOperation]) -> Iterator[Op]:
    """Yield an era's events on one key: its own, those of undecided changes, and those that explain its first state."""
    within = []
    undecided = []
    earlier = []
    for operation in operations:
        if era.has(operation.events):
            within.append(operation)
        elif operation.invocation.f == "read" or operation.outcome == "fail":
            continue
        elif operation.answer and operation.answer.index < era.after:
            earlier.append(operation)
        else:
            undecided.append(operation)

    for operation in within:
        yield from operation.events
    for operation in undecided:
        yield from _as_unknown(operation)

    due = [change for change in earlier if backed_up.has(change.events)]
    if earlier and earlier[0].invocation.f in _ADDITIONS:
        yield from _restored_elements(earlier, due, within)
    elif earlier:
        yield from _restored_value(earlier, due, undecided, within)


def _restored_elements(
    earlier: Sequence[RecordedOperation], due: Sequence[RecordedOperation], within: Sequence[RecordedOperation]
) -> Iterator[Op]:
    """Yield the earlier additions that are `due` in the backup, or that some read has. Every read must have them."""
    lists = (read.answer.value for read in within if read.answer and read.invocation.f == "read")
    seen = {freeze(element) for elements in lists if isinstance(elements, list) for element in elements}
    # A test may add an element again that the restore has removed. Only the reads before that show the restore.
    for addition in (operation for operation in within if operation.invocation.f in _ADDITIONS):
        element = freeze(addition.invocation.value)
        if addition.outcome != "fail" and not _is_read_before(element, addition, within):
            seen.discard(element)

    seen |= {freeze(addition.invocation.value) for addition in due}
    last_additions = {freeze(addition.invocation.value): addition for addition in (*earlier, *due)}
    for element, addition in last_additions.items():
        if element in seen:
            yield from addition.events


def _is_read_before(element: Any, addition: RecordedOperation, within: Sequence[RecordedOperation]) -> bool:
    reads = (read for read in within if read.invocation.f == "read" and read.ret < addition.invoke)
    lists = (read.answer.value for read in reads if read.answer)
    return any(element in map(freeze, elements) for elements in lists if isinstance(elements, list))


def _restored_value(
    earlier: Sequence[RecordedOperation],
    due: Sequence[RecordedOperation],
    undecided: Sequence[RecordedOperation],
    within: Sequence[RecordedOperation],
) -> Iterator[Op]:
    """Yield the earlier write that gave a register its first value of the era; nothing if it had none.

    The writes that are `due` in the backup have replaced all that was there before them.
    """
    last_due = max(due, key=attrgetter("invoke"), default=None)
    last_writes = {_written(write): write for write in earlier if not (last_due and write.ret < last_due.invoke)}
    changes = [change for change in (*undecided, *within) if change.invocation.f != "read" and change.outcome != "fail"]
    first_writes: dict[Any, int] = {}
    for change in changes:
        first_writes.setdefault(_written(change), change.invoke)
    sightings = sorted(filter(None, map(_seen_by, within)), key=lambda seen: seen.operation.ret)

    # A value that no change of the era can explain must be the restored one.
    for value, operation, is_certain in sightings:
        is_new = first_writes.get(value, math.inf) < operation.ret
        if not is_certain or is_new:
            continue
        if value in last_writes:
            yield from () if value is None else _as_write(last_writes[value])
            return
        if last_due:  # the backup had no such value
            yield from _as_write(last_due)
            return
        if value is None:
            return

    # Otherwise it may have been any value that was seen before a change had certainly replaced it.
    replaced_at = min(
        (change.ret for change in within if change.answer and change.invocation.f != "read"), default=math.inf
    )
    possible = {seen.value for seen in sightings if seen.operation.invoke < replaced_at}
    for value in possible & last_writes.keys():
        yield from _as_unknown(last_writes[value])


def _seen_by(operation: RecordedOperation) -> _Seen | None:
    """Return what an operation says about the value before it; None if it says nothing."""
    call = operation.invocation
    end = operation.events[-1]
    if call.f == "read":
        return _Seen(freeze(end.value), operation, is_certain=True) if operation.answer else None
    if call.f != "cas":
        return None
    if operation.outcome == "fail":
        return None if end.observed is UNSET else _Seen(freeze(end.observed), operation, is_certain=True)
    return _Seen(freeze(call.value[0]), operation, is_certain=operation.outcome == "ok")


def _written(change: RecordedOperation) -> Any:
    return freeze(_as_write(change)[0].value)


def _as_write(change: RecordedOperation) -> list[Op]:
    """Return the events of a change. A `cas` becomes a write, because the value that it has replaced is left out."""
    call = change.invocation
    if call.f != "cas":
        return [*change.events]
    return [replace(op, f="write", value=call.value[1]) for op in change.events]


def _as_unknown(change: RecordedOperation) -> list[Op]:
    """Return the events of a change that may take effect at any time, or never."""
    invocation, *completions = _as_write(change)
    return [invocation, *(replace(op, type="info") for op in completions)]
