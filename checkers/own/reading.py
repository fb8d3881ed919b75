"""Reads a history as the requests that a user's promise gets."""

from __future__ import annotations

import copy
import math
from dataclasses import replace
from typing import Any

from msgspec import UNSET

from kingslayer.history.history import History, RecordedOperation
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.requests import Request
from kingslayer.primitives.signatures import NUMBER
from kingslayer.units import SECOND_NS


def read_requests(history: History, primitive: Primitive) -> dict[Request, RecordedOperation]:
    """Return each request with its operation. Those that failed before a server had looked are left out."""
    looked_at = [op for op in history.operations() if op.outcome != "fail" or op.events[-1].observed is not UNSET]
    requests = {_request_of(operation): operation for operation in looked_at}
    if primitive.extends != "tasks":
        return requests

    # A claim may return the server's id of a task. The result of the task's submit links that id to its key.
    submits = [request for request in requests if request.f == "submit" and request.ok]
    by_server_id = {str(submit.result): submit.key for submit in submits}
    return {_about_its_task(request, by_server_id): operation for request, operation in requests.items()}


def _request_of(operation: RecordedOperation) -> Request:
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
    )
    if operation.outcome == "info":
        return sent

    end_s = operation.end_ns / SECOND_NS
    if operation.answer is None:
        return replace(sent, outcome="refused", end_s=end_s, _result=None)
    # A promise that sorts a result must not change what the next promise reads.
    return replace(sent, outcome="ok", end_s=end_s, _result=copy.copy(operation.answer.value))


def _about_its_task(request: Request, by_server_id: dict[str, Any]) -> Request:
    """Give a claim the key of the task that it got. The history has the task that the claim's script hoped for."""
    if request.f != "claim":
        return request
    if not request.ok:
        return replace(request, key=None)
    task = request.result["task"]
    return replace(request, key=by_server_id.get(task, task))
