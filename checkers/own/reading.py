"""Reads a history as the requests that a user's promise gets."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

from msgspec import UNSET

from kingslayer.checkers.every_run.errors import disturbed_rows
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.requests import Fields, Request
from kingslayer.primitives.signatures import NUMBER
from kingslayer.units import SECOND_NS


def read_requests(history: History, primitive: Primitive) -> dict[Request, RecordedOperation]:
    """Return each request with its operation. Those that no server was there to look at are left out."""
    undelivered = (Failure.NOT_SENT, Failure.NOT_LEADER)
    disturbed = disturbed_rows(history)
    requests = {
        _request_of(operation, near_fault=operation.row in disturbed): operation
        for operation in history.operations()
        if not (_has_failed(operation) and failure_of(operation.events[-1]) in undelivered)
    }
    if primitive.extends != "tasks":
        return requests

    # A claim may return the server's id of a task. The result of the task's submit links that id to its key.
    submits = [request for request in requests if request.f == "submit" and request.ok]
    by_server_id = {str(submit.result): submit.key for submit in submits}
    return {_about_its_task(request, by_server_id): operation for request, operation in requests.items()}


def _has_failed(operation: RecordedOperation) -> bool:
    """Return whether a request had no effect, and says nothing about its key."""
    return operation.outcome == "fail" and operation.events[-1].observed is UNSET


def _request_of(operation: RecordedOperation, *, near_fault: bool) -> Request:
    invocation = operation.invocation
    arguments = dict(invocation.value or {})
    grant = arguments.pop(NUMBER, None)
    sent = Request(
        f=invocation.f,
        key=invocation.key,
        arguments=arguments,
        outcome="unknown",
        grant=grant,
        node=invocation.node or "",
        begin_s=operation.begin_ns / SECOND_NS,
        end_s=math.inf,
        near_fault=near_fault,
    )
    error = operation.events[-1].error or "no answer"
    if operation.outcome == "info":
        return replace(sent, error=error)

    end_s = operation.end_ns / SECOND_NS
    if _has_failed(operation):
        return replace(sent, outcome="failed", end_s=end_s, error=error, _result=None)
    if operation.answer is None:
        return replace(sent, outcome="refused", end_s=end_s, _result=None)
    return replace(sent, outcome="ok", end_s=end_s, _result=_copied(operation.answer.value))


def _copied(result: Any) -> Any:
    """Return a copy of a result. A promise that sorts it must not change what the next promise reads."""
    if isinstance(result, dict):
        return Fields({name: _copied(value) for name, value in result.items()})
    return [*map(_copied, result)] if isinstance(result, list) else result


def _about_its_task(request: Request, by_server_id: dict[str, Any]) -> Request:
    """Give a claim the key of the task that it got. The history has the task that the claim's script hoped for."""
    if request.f != "claim":
        return request
    if not request.ok:
        return replace(request, key=None)
    task = request.result["task"]
    return replace(request, key=by_server_id.get(task, task))
