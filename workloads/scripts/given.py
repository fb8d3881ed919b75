"""Reads a script that a person or `shrink` has written, and refuses what its service cannot play."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kingslayer.api.errors import UsageError
from kingslayer.checkers.life_cycles import PREFIX
from kingslayer.checkers.races import RACE, REUSE
from kingslayer.history.scripts import Lines, ScriptMistake
from kingslayer.workloads.scripts.script import (
    ANY,
    GIVEN_MOMENTS,
    Manner,
    Milestone,
    Script,
    ScriptRequest,
    ScriptStep,
    script,
)
from kingslayer.workloads.scripts.source import ScriptSource


def given_script(lines: Lines, source: ScriptSource) -> Script:
    """Return a script as a service plays it.

    Raises:
        UsageError: it has no request.
        ScriptMistake: a step is wrong, or the service lacks what it needs.
    """
    parsed = script(*lines)
    if not parsed.requests:
        raise UsageError("the script has no request", f"begin with a line such as `a: {source.changes[0]}`")

    earlier_requests: list[ScriptRequest] = []
    for number, step in enumerate(parsed.steps):
        try:
            _check_wait(step, Script(parsed.steps[:number]), source)
            for request in step.requests:
                _check_request(request, step, earlier_requests, source)
        except UsageError as error:
            raise ScriptMistake.at(lines, step.line, error) from None
        earlier_requests += step.requests
    return source.adapted(parsed._replace(prefix=_prefix_of(parsed), is_given=True))


def check_operation(f: str, operations: Collection[str]) -> None:
    """Raise UsageError unless an operation is one of these."""
    if f not in operations:
        raise UsageError(f"the service has no operation {f!r}", f"choose one of {', '.join(operations)}")


def _check_wait(step: ScriptStep, earlier: Script, source: ScriptSource) -> None:
    """Raise UsageError if a step waits for a moment that is not allowed, or cannot come after the earlier steps."""
    if step.wait is None or step.is_fault:
        return
    moment = step.wait.moment
    if moment not in GIVEN_MOMENTS:
        raise UsageError(f"a case cannot wait until {moment}", f"choose one of {', '.join(GIVEN_MOMENTS)}")

    if moment in (Milestone.SUCCESSOR_SERVES, Milestone.FAULT_ENDS):
        fault_steps = [other for other in earlier.steps if other.awaits(Milestone.FAULT_BEGINS, Milestone.FAULT_ENDS)]
        is_in_fault = fault_steps and fault_steps[-1].is_fault
        if not is_in_fault:
            raise UsageError("no fault has begun", "put a line such as `partition leader` before it")
    elif not any(other.requests for other in earlier.steps):
        raise UsageError("there is no hold to wait for", f"put `a: {source.changes[0]}` before it")
    elif moment not in (Milestone.AGED, Milestone.SETTLED) and not source.times.expires:
        raise UsageError("the holds of this service do not expire within a run", "wait until aged or settled")


def _check_request(
    request: ScriptRequest, step: ScriptStep, earlier: Sequence[ScriptRequest], source: ScriptSource
) -> None:
    """Raise UsageError if a request has a wrong operation, argument or manner, or needs a grant that it lacks."""
    check_operation(request.f, source.operations)
    allowed = source.operations[request.f]
    for name in request.arguments:
        if name not in (*allowed, "side"):
            hint = f"choose from {', '.join(allowed)}" if allowed else "remove it"
            raise UsageError(f"{request.f} of this service has no argument {name!r}", hint)

    if request.manner is Manner.UNTIL_GRANTED and request.f not in source.takes:
        raise UsageError(f"{request.f} is never granted", f"use `until granted` with {' or '.join(source.takes)}")
    if request.manner is Manner.UNTIL_REFUSED and request.f not in source.limited:
        hint = "use `until refused` with a change of your own primitive that names a key, and that has `no`"
        raise UsageError(f"{request.f} cannot fill a key", hint)
    if step.wait is None and all(other.manner is Manner.MEANWHILE for other in step.requests):
        raise UsageError("`meanwhile` needs something to wait for", "add a part such as `| wait until expiring`")

    takers = [other.actor for other in earlier if other.f in source.takes]
    if request.is_of_twin:
        # The clients share only the first grant of a key.
        owners = [actor for actor in takers[:1] if actor not in (ANY, request.actor) and takers.count(actor) == 1]
        valid = ["former", *owners] if source.allows_twin(request.f) else ["former"]
        if request.grant not in valid:
            raise UsageError(f"grant={request.grant} is not valid here", f"choose one of {', '.join(valid)}")
    elif "grant" in allowed and request.actor != ANY and request.actor not in takers:
        hint = f"put `{request.actor}: {source.changes[0]}` before it"
        raise UsageError(f"{request.actor} has not asked for a grant", hint)
    if request.actor == ANY and request.f not in source.of_outsiders:
        hint = f"name an actor, or choose one of {', '.join(source.of_outsiders)}"
        raise UsageError(f"`{ANY}` keeps no grant, so it cannot send {request.f}", hint)
    source.check_request(request, earlier)


def _prefix_of(parsed: Script) -> str:
    """Return the key prefix that tells the checkers the kind of a script: reuse, race or life cycle."""
    reuses_task_id = any(request.id for request in parsed.requests)  # `id=reused` is the only value
    if reuses_task_id:
        return REUSE
    has_twin = any(request.is_of_twin for request in parsed.requests)
    has_race = any(step.is_instant and len(step.requests) > 1 for step in parsed.steps)
    return RACE if has_twin or has_race else PREFIX
