"""The answers that a run has counted as evidence, and their opposites."""

from collections import defaultdict
from random import Random
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers.evidence.pieces import Agrees, JudgedRun, Pieces
from kingslayer.contract.freedoms import under_contract
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.promises.standing import PromiseState

ABOUT_TIME = {
    *("release", "expiry", "disconnect", "waiter"),
    *("delivery", "redelivery", "retry", "exhaustive_claims", "reusable_ids"),
}
"""These promises say that a grant comes in the end. The opposite of one grant is a refusal, which they allow."""
NUMBERS = {"tokens": "token", "terms": "term", "epochs": "epoch"}
STATES = ("submitted", "claimed", "completed", "failed")


class Flip(NamedTuple):
    """`event` replaces the completion of one operation."""

    promise: str
    name: str
    event: object


def flips(run, criteria):
    """Yield each opposite of each answer that a run has counted."""
    history = under_contract(run.history, criteria.design)
    primitive = BUILT_IN[run.form.facet]
    of_run = primitive.reading.loaded(JudgedRun(history, criteria.checkers(), criteria.promises), primitive)
    for promise in primitive.promises:
        sentence = promise.name.partition(".")[2]
        if promise.name not in (run.summary.evidence or {}) or sentence in ABOUT_TIME:
            continue
        for state, answer in _counted(history, promise.reading.loaded(of_run)):
            for name, event in _opposites(sentence, state, answer):
                yield Flip(promise.name, f"{answer.f} {name}", event)


def _counted(history, readings):
    """Yield the completions of the state and of the answer, for each piece of evidence that is an answer."""
    if isinstance(readings, Pieces):
        pairs = zip(readings.made.tolist(), readings.given.tolist(), strict=True)
        yield from ((history.events[made], history.events[given]) for made, given in pairs)
        return
    for piece in readings:
        # A waiter that got no answer during the hold has none to change.
        if isinstance(piece, Agrees) and piece.is_of_sentence and (piece.is_read_back or not piece.is_wait):
            yield piece.state.completion, piece.answer.completion


def _accepted(answer, value):
    return replace(answer, type="ok", value=value, error=None, failure=None, observed=UNSET)


def _opposites(sentence, state, answer):
    value = answer.value
    if sentence in NUMBERS:
        before = state.value[NUMBERS[sentence]]
        yield "with the same number", _accepted(answer, value | {NUMBERS[sentence]: before})
        if before > 1:
            yield "with a smaller number", _accepted(answer, value | {NUMBERS[sentence]: before - 1})
    elif answer.f in ("acquire", "try_acquire", "campaign"):
        granted = {"id": "rival", "term": None} if answer.f == "campaign" else {"token": None}
        yield "granted", _accepted(answer, granted | {"ttl_s": 3.0})
    elif answer.f == "claim":
        task = state.value["task"] if state.f == "claim" else state.key
        granted = {"task": "invented" if sentence == "no_phantoms" else task, "worker": "rival", "epoch": 10**6}
        yield "granted", _accepted(answer, granted)
    elif answer.f in ("complete", "fail", "heartbeat"):
        refused = replace(answer, type="fail", error="409", observed=None)
        yield ("refused", refused) if answer.type == "ok" else ("accepted", _accepted(answer, None))
    elif answer.f == "status":
        yield from _other_statuses(sentence, answer)
    elif answer.f in ("read", "leader"):
        yield ("finds something", _accepted(answer, 1)) if value is None else ("finds nothing", _accepted(answer, None))
        if answer.f == "leader":
            yield "names another", _accepted(answer, value | {"id": "another"})
        elif sentence == "linearizable":
            yield "finds another value", _accepted(answer, -1)
    elif answer.f != "attach" and answer.type == "ok":
        yield "says no" if value["held"] else "says yes", _accepted(answer, value | {"held": not value["held"]})


def _other_statuses(sentence, answer):
    status = answer.value
    if sentence == "results":
        yield "has another result", _accepted(answer, status | {"result": "another"})
    elif sentence == "lasting_status":
        yield "finds nothing", _accepted(answer, None)
    elif sentence == "single_end":
        state = "submitted" if status["state"] == "completed" else "completed"
        yield f"says {state}", _accepted(answer, status | {"state": state})
    elif status:
        others = (state for state in STATES if state != status["state"])
        yield from ((f"says {state}", _accepted(answer, status | {"state": state})) for state in others)


def sample(run, criteria, per_kind, seed):
    """Return up to `per_kind` flips of each promise and name, so that rare ones get their turn."""
    by_kind = defaultdict(list)
    for flip in flips(run, criteria):
        by_kind[flip.promise, flip.name].append(flip)
    random = Random(seed)
    return [flip for alike in by_kind.values() for flip in random.sample(alike, min(per_kind, len(alike)))]


def flipped(run, flip):
    """Return a run's events with one other answer."""
    events = [*run.history.events]
    events[flip.event.index] = flip.event
    return events


def result_of_flip(run, criteria, flip):
    """Return what the row of the promise says after a flip: "broken", "unknown", "excused", or else "held"."""
    summary, rows = run.judged(flipped(run, flip), criteria)
    row = rows.get(flip.promise)
    if row and row.state in (PromiseState.BROKEN, PromiseState.UNKNOWN):
        assert summary.verdict != "valid"
        return str(row.state)
    return "excused" if _excused(summary, flip.promise) > _excused(run.summary, flip.promise) else "held"


def _excused(summary, promise):
    found = (summary.contradictions or {}).get(promise)
    return sum(found.excused.values()) if found else 0
