"""Reads what applications record of locks, elections and tasks, in the form that checkers/keyed.py describes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories.answers import VERDICT_FIELD, meaning
from kingslayer.addons.histories.clocks import set_unit
from kingslayer.addons.histories.conventions import TOKENS, integer
from kingslayer.addons.histories.names import MEMBERS, NODE, plain, rename_option
from kingslayer.addons.histories.records import Records
from kingslayer.addons.histories.unknown_members import rename_hint
from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import NUMBER, WITH_ZONE, WITHOUT_ZONE, read_duration_s, read_time
from kingslayer.formats.values import to_json
from kingslayer.history.columns import ABSENT, FAIL, INFO, NEVER, NULL, OK, Numbering
from kingslayer.options.limits import cut

_RENEW: Final = "renew(ed|al)?|extend(ed)?|refresh(ed)?|heartbeat|keepalive"
OPERATIONS: Final = {
    "lock": {"acquire": "(try)?(acquired?|lock(ed)?)", "renew": _RENEW, "release": "released?|unlock(ed)?"},
    "election": {
        "campaign": "campaign|elected|becameleader|acquired?",
        "renew": _RENEW,
        "resign": "resign(ed)?|step(ped)?down|released?",
        "leader": "leader",
    },
    "task-claim": {
        "claim": "claim(ed)?|reserved?",
        "submit": "submit(ted)?|enqueued?",
        "renew": _RENEW,
        "complete": "completed?|ack(ed)?|finish(ed)?|done|succeeded",
        "fail": "fail(ed)?|nack(ed)?|released?|requeued?",
    },
}
"""By model: its operations, each with its usual spellings."""

_UNUSED: Final = ("is_held", "freeze", "read", "write", "watch", "status", "follower", "candidate")  # they end no hold
_GRANTS: Final = ("acquire", "campaign", "claim", "renew")
_TTL: Final = re.compile(r"(?:ttl|lease(?:[ _-]?(?:time|duration))?)[ _-]?(?:(s|secs?|seconds)|(ms|millis))|ttl")
_EXPIRES: Final = ("expires", "expires_at", "expiresat")
LIKE_EXPIRY: Final = re.compile(r"ttl|(?<!re)lease(?![_-]?id)|expir|timeout|until|deadline|visib|to.?live|^[pe]x$")
_LIKE_SHARED: Final = re.compile(r"mode|shared|exclusive|permits")
_LIKE_KEY: Final = re.compile(r"name|(?:lock|resource|election|partition|shard|group)(?:[ _-]?(?:name|id|key))?")
_LIKE_TERM: Final = re.compile("term|epoch|generation|ballot")
_LIKE_TOKEN: Final = re.compile("token|fenc|epoch|revision|version|generation|seq|zxid")
_LIKE_OWNER: Final = re.compile(r"(?:owner|holder|client|session|candidate|worker)(?:[ _-]?id)?")
_TASKS: Final = ("task", "job", "task_id", "job_id", "id")
_PLAIN_TTL_S_MAX: Final = 100  # a greater number may be milliseconds

Rows = NDArray[np.int64]


def is_operation(written: str) -> bool:
    """Return whether a name spells an operation of a lock, an election or a task, other than `submit`."""
    return any(_operation(written, model) not in ("", "submit") for model in OPERATIONS)


def change_of_holds(written: str) -> int:
    """Return 1 for a spelling of a grant, -1 for one of an end, and 0 for any other name."""
    fs = {_operation(written, model) for model in OPERATIONS} - {"", "renew", "submit", "leader"}
    if not fs:
        return 0
    if fs.isdisjoint(_GRANTS):
        return -1
    return 1


def _operation(written: str, model: str) -> str:
    """Return the model's name for an operation, such as "acquire" for "Try_Lock"; "" if the model has none."""
    word = re.sub(r"[\s_-]", "", plain(written))
    return next((f for f, spellings in OPERATIONS[model].items() if re.fullmatch(spellings, word)), "")


def name_operations(records: Records, model: str) -> None:
    """Give the operations the names that the model has for them.

    Raises:
        HistoryError: one is unknown. It may have ended a hold.
    """
    known = OPERATIONS[model]
    fs = Numbering()
    codes = []
    for code, written in enumerate(records.fs):
        f = _operation(written, model)
        if not f and written not in _UNUSED and np.any(rows := (records.f == code) & (records.process >= 0)):
            hint = f"say which of {', '.join(known)} it is, as in {rename_option(written, next(iter(known)))}"
            raise records.place(int(np.argmax(rows))).error(
                f"the model {model} has no operation {cut(written)}",
                f"{hint}; to skip it, add {rename_option(written, '')}",
            )
        if f == "leader" and _is_role(records) and not any(map(_LIKE_TERM.search, records.fields)):
            f = "renew"  # without a term, "I am the leader" says only that the leadership goes on
        codes.append(fs.number(f or written))
    records.fs = fs.given
    records.f = np.array([*codes, ABSENT], np.int32)[records.f]


def take_tasks(records: Records, invoked: Rows, completed: Rows) -> None:
    """Make the task the key of each operation that names it in its value. A claim that names none got nothing."""
    items = records.values.items
    tasks = Numbering()
    empty_claim_row = None

    # Existing keys become strings, so that 7 and "7" are one task. The strings are appended to the values at the end.
    ends = np.where(completed == NEVER, invoked, completed)
    keys = np.where(records.key[ends] > NULL, records.key[ends], records.key[invoked])
    has_key = keys > NULL
    numbers, of_operation = np.unique(keys[has_key], return_inverse=True)
    task_numbers = np.array([len(items) + tasks.number(str(items[number])) for number in numbers.tolist()], np.int32)
    records.key[invoked[has_key]] = task_numbers[of_operation]
    records.key[ends[has_key]] = task_numbers[of_operation]

    for call, end in zip(invoked[~has_key].tolist(), completed[~has_key].tolist(), strict=True):
        rows = [call] if end == NEVER else [end, call]
        tasks_by_row = [(row, task) for row in rows if (task := _task(items[records.value[row]])) is not None]
        # A value that is nothing but the task is cleared, because the task moves to the key.
        records.value[[row for row, task in tasks_by_row if task is items[records.value[row]]]] = NULL
        if tasks_by_row:
            records.key[rows] = len(items) + tasks.number(str(tasks_by_row[0][1]))
        # An ok operation without a task must be a claim that got nothing.
        elif end != NEVER and records.type[end] == OK:
            f = records.fs[records.f[call]]
            answer = items[records.value[end]]
            if f != "claim" or (answer and meaning(answer) in ("", "ok")):
                raise _without_task(records, end)
            records.type[end] = FAIL
            empty_claim_row = end

    # If no claim names a task at all, the task is probably in a field that was not read.
    if empty_claim_row is not None and not np.any(records.key[invoked[records.named(invoked, "claim")]] > NULL):
        raise _without_task(records, empty_claim_row)
    records.values.add(tasks.given)


def _without_task(records: Records, row: int) -> HistoryError:
    name = next((name for name in records.members(row).others if re.search("job|task|id", name)), "FIELD")
    return records.place(row).error(
        f"the {records.fs[records.f[row]]} names no task", f"add {rename_option(name, 'key')}"
    )


def _task(value: Any) -> Any:
    """Return the task that a value names; None for an empty answer, or for an outcome such as "busy"."""
    if isinstance(value, dict):
        return next((item for wanted in _TASKS for name, item in value.items() if plain(name) == wanted), None)
    return None if value in ("", [], "empty") or (meaning(value) and len(str(value)) > 1) else value


def is_read(name: str, model: str) -> bool:
    """Return whether a model reads a field that is not a member of events."""
    if name in TOKENS:
        return model in ("lock", "fenced-mutex")
    if name in ("term", "leader"):
        return model == "election"
    return model in OPERATIONS and (name in _EXPIRES or bool(_TTL.fullmatch(name)))


def _fields(records: Records, call: int, end: int) -> dict[str, tuple[str, Any]]:
    """Return an operation's unknown fields, and the fields inside its values, as {name: (name for --rename, value)}.

    Example: {"ttl": ("value.ttl", 30)}. Fields that are null, or that the user has renamed, are left out.
    """
    fields: dict[str, tuple[str, Any]] = {}
    for row, member in ((call, records.value_names[0]), (end, records.value_names[1])):
        if row != NEVER and isinstance(value := records.values.items[records.value[row]], dict):
            fields |= {plain(name): (f"{member}.{plain(name)}", item) for name, item in value.items()}
    for row in (call,) if end == NEVER or records.has_spans else (call, end):  # both events of a span have all fields
        for name, value in records.members(row).others.items():
            if type(value) is not int and isinstance(value := to_json(value), dict):
                fields = {plain(part): (f"{name}.{plain(part)}", item) for part, item in value.items()} | fields
            else:
                fields[name] = name, value
    return {name: pair for name, pair in fields.items() if pair[1] is not None and pair[0] not in records.renamed}


def _with_details(records: Records, invoked: Rows, completed: Rows) -> Iterator[tuple[int, int]]:
    """Yield the rows of the operations that may have a value or a further field."""
    # If the file has only standard fields, details can only be in the values.
    if records.fields and {*records.fields} <= {*MEMBERS, NODE, ""}:
        has_value = (records.value[invoked] != NULL) | (records.value[completed] != NULL)
        invoked = invoked[has_value]
        completed = completed[has_value]
    return zip(invoked.tolist(), completed.tolist(), strict=True)


def take_details(records: Records, invoked: Rows, completed: Rows, model: str) -> list[str]:
    """Replace the answer of each grant by its time to live, its token, or its leader and its term.

    Returns:
        A remark if grants returned bare numbers. These may be tokens, but also times or ids.

    Raises:
        HistoryError: one of them is malformed.
    """
    may_be_granted = records.named(invoked, *_GRANTS, "leader")
    values = records.values
    rows = []
    answers = []
    has_bare_numbers = False
    may_be_granted &= (completed == NEVER) | (records.type[completed] != FAIL)
    for call, end in _with_details(records, invoked[may_be_granted], completed[may_be_granted]):
        row = call if end == NEVER else end
        fields = _fields(records, call, end)
        field_values = {name: value for name, (_, value) in fields.items()}
        f = records.fs[records.f[call]]
        answer = values.items[records.value[row]]
        details: dict[str, Any] = {"ttl_s": _ttl_s(records, call, fields)}
        if f == "acquire":
            token = next((field_values[name] for name in TOKENS if name in field_values), None)
            details["token"] = integer(answer if isinstance(token, list) and token[1:] == [answer] else token)
            has_bare_numbers |= token is None and integer(answer) is not None
        elif model == "election" and f != "renew":
            details |= _leader(records, row, field_values, answer)
        rows.append(row)
        answers.append({name: value for name, value in details.items() if value is not None} or None)

    records.value[rows] = values.add(answers)
    hint = f"if they are fencing tokens, add {rename_option(records.value_names[1], 'token')}"
    return [f"the numbers that acquire returned were not checked; {hint}"] if has_bare_numbers else []


def _leader(records: Records, row: int, fields: dict[str, Any], answer: Any) -> dict[str, Any]:
    """Return the leader and the term that an operation reports, as {"id": …, "term": …}; {} if either is missing."""
    process = int(records.process[row])
    is_campaign = records.fs[records.f[row]] == "campaign"
    term = integer(fields.get("term", answer if is_campaign else None))
    if term is None and "term" in fields:
        raise records.place(row).error(f"the term {cut(repr(fields['term']))} is not an integer", "correct it")
    if term is None and (name := next((name for name in fields if _LIKE_TERM.search(name)), "")):
        hint = f"if it is the term, add {rename_option(name, 'term')}; otherwise add {rename_option(name, '')}"
        raise records.place(row).error(f'the operation has no term, but there is an unknown field "{name}"', hint)

    if isinstance(answer, dict):
        answer = next((item for name, item in answer.items() if plain(name) == "id"), None)
    elif is_campaign:
        answer = None
    leader = fields.get("leader", answer)
    if (
        leader is None
        and not is_campaign
        and (name := next((name for name in fields if re.search("lead|id$", name)), ""))
    ):
        hint = f"if it names the leader, add {rename_option(name, 'output')}; otherwise add {rename_option(name, '')}"
        raise records.place(row).error(f'the operation names no leader, but there is an unknown field "{name}"', hint)

    # In these cases, the operation says that its own process leads.
    if leader is True or (leader is None and (is_campaign or _is_role(records))):
        leader = records.clients.get(process, process)
    return {} if term is None or leader in (None, "", False) else {"id": str(leader), "term": term}


def _is_role(records: Records) -> bool:
    """Return whether `leader` records have no field for an answer, so that each means that its own process leads."""
    return records.has_instants and {"leader", "output", "value"}.isdisjoint(records.fields)


def _ttl_s(records: Records, call: int, fields: dict[str, tuple[str, Any]]) -> float | None:
    """Return a grant's TTL in seconds, from a field with an expiry time or a duration; None if no field gives it."""
    for name, (written, value) in fields.items():
        if name in _EXPIRES:
            _require_unit(records, written)
            time, form = read_time(value, records.time_format) or read_time(value) or (0, "")
            end_ns = time * records.unit_ns if form == NUMBER else time - records.origin_ns
            if form != records.time_form or not -60 < (ttl_s := (end_ns - int(records.time[call])) / 1e9) < 1e8:
                reason = f'the field "{written}" is {cut(repr(value))}, which is not a time like those of the events'
                if {form, records.time_form} == {WITH_ZONE, WITHOUT_ZONE}:
                    reason += f": it is {form}, and each of those is {records.time_form}"
                hint = (
                    f"write both in the same way, or ignore the field with {rename_option(written, '')} and give --ttl"
                )
                raise records.place(call).error(reason, hint if form not in ("", NUMBER) else _expiry_hint(written))
            return max(ttl_s, 0.0)

        if match := _TTL.fullmatch(name):
            if (length_s := read_duration_s(str(value), "ms" if match[2] else "s")) is None:
                reason = f'the field "{written}" is {cut(repr(value))}, which is not a duration'
                raise records.place(call).error(reason, f"write it like 30s, or add {rename_option(written, '')}")
            _require_unit(records, written)
            if records.fs[records.f[call]] == "renew":  # 0 says that the lease is over, as in etcd and SQS
                return length_s
            return length_s or None  # many libraries write 0 for their default
    return None


def _require_unit(records: Records, field: str) -> None:
    """Note that `field` is compared with the file's times, and infer their unit if it is still unknown."""
    records.has_durations = True
    if not records.unit_ns and records.time_form == NUMBER:
        set_unit(records, "", f'the field "{field}"')


def refuse_missing_keys(records: Records, invoked: Rows, keys: NDArray[np.int32]) -> None:
    """Raise HistoryError if all grants have a key, but a call that renews or ends a hold has none."""
    grant_keys = keys[records.named(invoked, "acquire", "campaign")]
    keyless = invoked[records.named(invoked, "renew", "release", "resign") & (keys == NULL)]
    if len(keyless) and len(grant_keys) and np.all(grant_keys != NULL):
        reason = f"the {records.fs[records.f[keyless[0]]]} has no key, so it is unclear which hold it is about"
        hint = "fill in its key. If there is only one lock or election, leave out all keys, as with --rename key="
        raise records.place(keyless[0]).error(reason, hint)


def field_doubts(
    records: Records, invoked: Rows, completed: Rows, model: str, has_ttl: bool, of_time: bool
) -> Iterator[HistoryError]:
    """Yield an error for each field that the model cannot read, and that may explain why two holds overlap.

    In the order of the branches, a field may be: a refusal, the key (if it differs between keyless grants), the
    fencing token, a TTL without a unit, an expiry, or a shared mode. Fields about expiry count only with `of_time`.
    """
    yield from _renumbered_owners(records, invoked, completed)
    is_relevant = records.named(invoked, *_GRANTS, "cas", "leader") & records.are_ok(completed)
    first_seen: dict[str, Any] = {}
    for call, end in _with_details(records, invoked[is_relevant], completed[is_relevant]):
        fields = _fields(records, call, end)
        if records.fs[records.f[call]] != "leader" and _may_be_answer(records, call, end):
            yield _other_member(records, end, records.value_names[1], "output")

        has_expiry = has_ttl or any(name in _EXPIRES or _TTL.fullmatch(name) for name in fields)
        is_expiry_checked = model in OPERATIONS and has_expiry
        for name, (field_path, value) in fields.items():
            if _may_be_refusal(name, value) and not ("." in field_path and VERDICT_FIELD.fullmatch(name)):
                yield _other_member(records, end, field_path, "output" if records.has_spans else "value")
            elif records.fs[records.f[call]] == "cas":
                continue
            elif (
                records.key[call] <= NULL and _LIKE_KEY.fullmatch(name) and first_seen.setdefault(name, value) != value
            ):
                yield _other_member(records, call, field_path, "key")
            elif model == "fenced-mutex" and _LIKE_TOKEN.search(name) and {*TOKENS}.isdisjoint(fields):
                yield _other_member(records, call, field_path, "token")
            elif of_time and model in OPERATIONS and name == "ttl" and _lacks_unit(records, value):
                yield records.place(call).error(f'the field "{field_path}" has no unit', _expiry_hint(field_path))
            elif of_time and LIKE_EXPIRY.search(name) and not is_expiry_checked:
                hint = "" if model in OPERATIONS else "for locks that expire, use --model lock; "
                reason = f'the field "{field_path}" may say when a hold expires, but the model {model} ignores it'
                yield records.place(call).error(reason, hint + _expiry_hint(field_path))
            elif _LIKE_SHARED.search(name) and "semaphore" not in model:
                hint = f"remove the shared holds from the file; if there are none, add {rename_option(field_path, '')}"
                yield records.place(call).error(f'the field "{field_path}" may say that a hold is shared', hint)


def _renumbered_owners(records: Records, invoked: Rows, completed: Rows) -> Iterator[HistoryError]:
    """Yield an error if a process names the same owner as an earlier one that had an operation of unknown outcome."""
    is_unknown = (completed == NEVER) | (records.type[completed] == INFO)
    crashed = set(records.process[invoked[is_unknown]].tolist())
    is_relevant = records.are_ok(completed) & ~records.named(invoked, "leader")
    first_processes: dict[tuple[str, str], int] = {}
    for call, end in _with_details(records, invoked[is_relevant], completed[is_relevant]) if crashed else ():
        process = int(records.process[call])
        for name, (field_path, owner) in _fields(records, call, end).items():
            if _LIKE_OWNER.fullmatch(name):
                first = first_processes.setdefault((name, str(owner)), process)
                if first != process and first in crashed:
                    yield _other_member(records, end, field_path, "process")


def _may_be_answer(records: Records, call: int, end: int) -> bool:
    """Return whether the only value of an operation is an unknown word, which may be its argument or its answer."""
    value = records.values.items[records.value[end]]
    if records.has_types or "output" in records.fields or records.value[call] != records.value[end]:
        return False
    is_unknown_word = type(value) is str and value.isalpha() and not meaning(value)
    return is_unknown_word and value not in records.clients.values()


def _may_be_refusal(name: str, value: Any) -> bool:
    """Return whether a field may say that the operation did not succeed, as "busy" and `acquired: false` do."""
    if type(value) is str:
        return meaning(value) in ("fail", "info")
    return value == 0 and VERDICT_FIELD.fullmatch(name) is not None


def _other_member(records: Records, row: int, name: str, member: str) -> HistoryError:
    """Return the error which says that the ignored field `name` may be the `member`, such as the key."""
    return records.place(row).error(f'the field "{name}" was ignored', rename_hint([name], member))


def _lacks_unit(records: Records, ttl: Any) -> bool:
    """Return whether a TTL is a bare number that may not be seconds: it is large, or the times are in ms or µs."""
    number = read_time(ttl)
    return number is not None and (number[0] >= _PLAIN_TTL_S_MAX or 1 < records.unit_ns < 10**9)


def _expiry_hint(name: str) -> str:
    if name != "ttl" and _TTL.fullmatch(name):
        return f"if it does not matter, add {rename_option(name, '')}"
    return (
        f"if it is the time to live in seconds, add {rename_option(name, 'ttl_s')} (ttl_ms for milliseconds, "
        f"expires for a point in time); if it does not matter, add {rename_option(name, '')}"
    )
