"""The keys of races, reused keys and crowds, and the checker that counts them. Other checkers judge."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers.telling_answers import was_sent
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.verdict import Verdict

RACE: Final = "cycle-race"
REUSE: Final = "cycle-reuse"
CROWD: Final = "cycle-crowd"
HEALTHY_CROWD: Final = "cycle-lasting"
"""These begin the keys and the names of tasks, which are thereby also those of life cycles."""
TRIGGERS: Final = {RACE: "a race", REUSE: "a reuse", CROWD: "a crowd", HEALTHY_CROWD: "a crowd"}
USUAL_BATCH: Final = 100
"""A crowd must be larger than this to find a reaper that stops after one batch."""
SECOND_USE: Final = "+"
"""Ends the name of a task that has the id of a completed one. The service sees the id without it."""
TWIN_OF: Final = "twin_of"
"""Marks the call of a twin: a second client that sends a request about the grant of this process."""


def trigger_of(key: Any) -> str:
    """Return which kind of script uses a key: "a race", "a reuse" or "a crowd". Empty for any other key."""
    return next((name for prefix, name in TRIGGERS.items() if isinstance(key, str) and key.startswith(prefix)), "")


def is_of_crowd(key: Any) -> bool:
    """Return whether a key is in a crowd that expires together. A service may take its time with those."""
    return isinstance(key, str) and key.startswith(CROWD)


def twin_of(operation: RecordedOperation) -> int | None:
    """Return the process for which a twin has sent this call; None if a client has sent it for itself."""
    value = operation.invocation.value
    process = value.get(TWIN_OF) if type(value) is dict else None
    return process if isinstance(process, int) else None


def without_answer(operation: RecordedOperation) -> RecordedOperation:
    """Return a twin's call as the checkers may use it: a success may have had its effect, and a failure had none.

    A service may ignore a request that comes from another client or through another node, whatever it answers. So only
    the effects of a twin's call are judged, by what the other clients see.
    """
    end = operation.completion
    if end is None:
        return operation
    if end.type == "fail":
        return replace(operation, completion=replace(end, observed=UNSET))
    return replace(operation, completion=replace(end, type="info"), ret=NEVER_COMPLETES)


class Races:
    """The run had requests that overlapped on one key, keys that were used again, and a crowd.

    Detects: a run without races or crowd. They are counted from the history, whatever the clients meant to play.
    Cannot detect: whether two requests also overlapped inside the server.
    Cost: linear.
    Why it is sound: it never accuses; it only says what was tested.
    """

    name = "races and crowds"

    def check(self, history: History) -> Verdict:
        """Return one check with the counts, and a gap for missing races and for a small crowd."""
        counts = Counter[str]()
        latest: dict[str, RecordedOperation] = {}
        for operation in history.operations():
            key = operation.invocation.key
            if operation.invocation.f == "claim" and operation.answer:
                key = operation.answer.value.get("task")
            if not trigger_of(key) or not was_sent(operation):
                continue

            previous = latest.get(key)
            # Two requests raced if the previous one ended after this one began.
            if previous and previous.events[-1].index > operation.invocation.index:
                is_same_node = previous.invocation.node == operation.invocation.node
                counts["races_on_one_node" if is_same_node else "races_across_nodes"] += 1
            elif previous is None and operation.answer and not key.startswith((RACE, HEALTHY_CROWD)):
                # This is the first request on a reused key, or on a key of a crowd that expires together.
                new_keys = 0 if key.endswith(SECOND_USE) else 1  # a reused id was counted at its first use
                counts["keys_in_crowds" if is_of_crowd(key) else "reused_keys"] += new_keys
            latest[key] = operation

        results = [checks.passed(self.name, **counts)] if counts else []
        if not (counts["races_on_one_node"] or counts["races_across_nodes"]):
            results.append(checks.gap(self.name, "no two requests of a race overlapped"))
        if counts["keys_in_crowds"] <= USUAL_BATCH:
            why = f"the crowd had {counts['keys_in_crowds']} keys or tasks, no more than a usual batch of {USUAL_BATCH}"
            results.append(checks.gap(self.name, why))
        return Verdict(status="valid", checks=tuple(results))
