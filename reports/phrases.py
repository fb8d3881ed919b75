"""Operations in plain words: a few for the bar of a drawing, and a part of a sentence for a step of a proof."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec import UNSET

from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.op import READY, Op
from kingslayer.primitives.signatures import NUMBER
from kingslayer.reports import words
from kingslayer.reports.words import Show

_ENDED: Final = "was told that the lease had ended"
_DID: Final[Mapping[str, tuple[str, ...]]] = {
    "read": ("read {answer}", "read, and found no value"),
    "write": ("wrote to the protected resource, as number {sequence}", "wrote {argument}"),
    "put": ("wrote {value} to {key}, as change {revision}", "wrote {argument}"),
    "delete": ("deleted {key}, as change {revision}",),
    "add": ("added {argument}",),
    "broadcast": ("broadcast {argument}",),
    "echo": ("sent {argument} and got back {answer}",),
    "send": ("sent the message {argument} and got the offset {offset}",),
    "poll": ("polled from the offsets {from} and got {msgs}",),
    "append": ("appended {argument}",),
    "enqueue": ("put in {argument}",),
    "dequeue": ("took out {answer}", "was told that there was nothing to take out"),
    "generate": ("got the id {answer}",),
    "acquire": (
        "got the lock for {ttl_s} s, with the token {token}",
        "got the lock for {ttl_s} s",
        "got the lock in the mode {mode}",
        "got the lock with the token {token}",
        "got the lock with the id {id}",
        "got the lock with the token {answer}",
        "got the lock",
    ),
    "release": ("gave the lock back",),
    "is_held": ("was told that it still held the lock",),
    "grant": ("got a lease for {ttl_s} s",),
    "renew": ("renewed the lease",),
    "revoke": ("ended the lease",),
    "attach": ("attached the value {argument} to the lease",),
    "campaign": (
        "became the leader of term {term} for {ttl_s} s, under the name {id}",
        "became the leader, under the name {id}",
    ),
    "lead": ("was the leader",),
    "die": ("died with task {key}", "died"),
    "resign": ("stepped down as the leader",),
    "leader": (
        "was told that {id} leads in term {term}",
        "was told that {id} leads",
        "was told that {answer} leads",
        "was told that nobody leads",
    ),
    "submit": ("submitted task {key}", "submitted the task"),
    "claim": (
        "got task {task} for worker {worker}, with epoch {epoch}",
        "got task {task} for worker {worker}",
        "got the task, with epoch {answer}",
    ),
    "complete": (
        "completed task {key} for worker {worker}, with epoch {epoch}",
        "completed task {key} for worker {worker}",
        "completed the task with epoch {argument}",
    ),
    "fail": (
        "gave back task {key} for worker {worker}, with epoch {epoch}",
        "gave back task {key} for worker {worker}",
    ),
    "heartbeat": ("renewed the claim of worker {worker} on task {key}",),
    "disconnect": ("closed its connection",),
    "status": ("said that it was {role} in term {term}", "was told the status {answer}", "was told of no such task"),
    "join": ("added the member {key}",),
    "leave": ("removed the member {key}",),
    "members": ("got the list of members {answer}",),
    "digest": ("reported the checksum {digest} for its data at {at}",),
    "elected": ("logged that {leader} leads in term {term}",),
    "catch-up": (
        "installed {snapshots} snapshots, and stayed at {at}",
        "was at {at}, where the cluster had reached {target}",
    ),
    "ready": ("served clients",),
    "log": ("logged {line}",),
    "ended": ("ended with the code {code}",),
}
"""What an operation did that succeeded. The first phrase whose fields have values is taken."""

_SUBMITTED: Final = {
    "ok": "submitted the job {}",
    "fail": "tried to submit the job {}, and was refused",
    "info": "submitted the job {} once, and did not learn the outcome",
}
_OF_JOBS: Final = {
    "submit": _SUBMITTED,
    "probe": _SUBMITTED,
    "run": {"ok": "finished the job {}", "fail": "was stopped in the middle of the job {}", "info": "began the job {}"},
}
"""The same for the operations of a job queue, by their outcome."""

_SYNONYMS: Final = {
    "get": "read", "push": "enqueue", "pop": "dequeue", "try_acquire": "acquire", "extend": "renew",
    "keep_alive": "renew", "steal": "claim", "offer": "claim", "health": "members",
}  # fmt: skip
_PARTS: Final = {"r": "read {1} from {0}", "w": "wrote {1} to {0}", "append": "appended {1} to {0}"}
_LABEL_FIELDS: Final = ("state", "token", "term", "epoch", "revision", "digest", "offset", "msgs")
"""The fields of an answer that a short label shows: the first one that is there."""
_TASK_OPTIONS: Final = ("priority", "deadline_s", "capabilities", "excluded", "retries_max", "timeout_s")
_LISTED_MAX: Final = 8


def did(invoke: Op, complete: Op | None, show: Show) -> str:
    """Return what a process did, without a subject: "wrote 4", "got the lock for 2 s"."""
    asked = words.asked_text(invoke, show)
    # An operation of a job queue has the job as both its key and its value.
    if invoke.f in _OF_JOBS and invoke.key is not None and invoke.key == invoke.value:
        return _OF_JOBS[invoke.f][complete.type if complete else "info"].format(words.key_text(invoke.key))
    if complete is None or complete.type == "info":
        return f"asked for “{asked}” and did not learn the outcome, so it may have happened"
    if complete.type == "fail":
        if invoke.f == "cas" and complete.observed is not UNSET:
            return f"tried a compare-and-set ({asked}), and was told that the value was {show(complete.observed)}"
        if invoke.f == READY:
            return "did not serve clients"
        if failure_of(complete) is Failure.NOT_SENT:
            return f"tried to ask for “{asked}”, but reached no server"
        return f"asked for “{asked}” and was refused"
    if special := _special(invoke, complete, show):
        return special

    values: dict[str, Any] = {"argument": invoke.value, "answer": complete.value, "key": invoke.key}
    values = _fields(invoke.value) | _fields(complete.value) | values
    texts = {name: show(value) for name, value in values.items() if value is not None}
    # Only the grants of a user's primitive have a number. Its `acquire` need not be about a lock.
    known_phrases = () if NUMBER in values else _DID.get(_SYNONYMS.get(invoke.f, invoke.f), ())
    for phrase in known_phrases:
        with suppress(KeyError):  # the phrase needs a field that this operation lacks
            return phrase.format_map(texts)
    return f"did “{words.op_text(invoke, complete, show)}”"


def _special(invoke: Op, complete: Op, show: Show) -> str:
    """Return the phrase for an ok operation whose wording depends on the shape of its values; "" for any other."""
    match invoke.f, invoke.value, complete.value:
        case "cas", [None, new], _:
            return f"wrote {show(new)} where there was no value"
        case "cas", [old, new], _:
            return f"found {show(old)} and replaced it with {show(new)}"
        case "canary", _, {"what": what, "state": state}:
            return f"stored the {what}" if state == "stored" else f"said that the {what} was {state}"
        case "write", None, None:
            return "deleted the key"
        case "read" | "write", _, _:
            return ""
        case _, _, {"held": False}:
            return _ENDED
        case "watch", _, {"changes": [*changes]} if all(isinstance(change, list) and change for change in changes):
            start = _fields(invoke.value).get("start")
            since = "" if start is None else f" from change {show(start)} on"
            seen = words.value_text([change[0] for change in changes], chars_max=120)
            values = words.value_text([change[2] for change in changes if change[2:]])
            more = f" and the values {values}" if len(changes) <= 2 and values != "[]" else ""
            return f"ended its watch of the keys under {show(invoke.key)}{since}. It had got the changes {seen}{more}"
        case "submit", {"id": name, **task}, _:
            options = ", ".join(f"{option} {show(task[option])}" for option in _TASK_OPTIONS if task.get(option))
            return f"submitted task {show(name)} ({options})" if options else ""
        case "txn", _, [*parts] if 0 < len(parts) <= _LISTED_MAX:
            with suppress(KeyError, TypeError, ValueError):
                steps = words.listed(
                    _PARTS[kind].format(_key(key, show), _end_of(value, show)) for kind, key, value in parts
                )
                return f"{steps}, in one transaction"
    return ""


def _key(key: Any, show: Show) -> str:
    return f"key {key}" if type(key) is int else show(key)


def _end_of(value: Any, show: Show) -> str:
    """Return a value; of a long list only the end, where its newest elements are."""
    return f"[…,{show(value[-4:]).removeprefix('[')}" if isinstance(value, list) and len(value) > 5 else show(value)


def label(invoke: Op, complete: Op | None, show: Show) -> str:
    """Return an operation in very few words: `write 4`, `acquire → token 7`."""
    if complete is None or complete.type != "ok" or invoke.f == "read" or "role" in _fields(complete.value):
        return words.op_text(invoke, complete, show)
    answer = _fields(complete.value)
    if "held" in answer:
        return invoke.f if answer["held"] else f"{invoke.f} → had ended"
    if name := next((name for name in _LABEL_FIELDS if answer.get(name) is not None), None):
        return f"{invoke.f} → {name} {show(answer[name])}".replace("→ digest ", "")
    return (
        invoke.f.replace("txn", "transaction")
        if invoke.f in ("grant", "submit", "watch", "txn", "log", "ended", "catch-up")
        else words.op_text(invoke, complete, show)
    )


def _fields(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
