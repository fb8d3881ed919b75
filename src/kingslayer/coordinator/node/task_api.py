"""The requests about tasks.

| request | body | does |
|---|---|---|
| `POST /tasks/ID` | `priority`, `payload`, …, all optional | submits a task; see docs/reference/coordinator-api.md |
| `GET /tasks/ID` | | returns its status, linearizably |
| `POST /claims` | `{"worker": …, "capabilities": […]}` | claims the best task |
| `POST /claims/ID` | the same | claims this task |
| `PUT /claims/ID` | `{"epoch": …, "result": …}` | completes it |
| `DELETE /claims/ID` | `{"epoch": …}` | gives it back |
| `PATCH /claims/ID` | `{"epoch": …, "worker": …, "capabilities": […]}` | passes it to another worker; without `capabilities`, that worker is trusted to have them |

A task with `last` cannot be claimed with a later `now`. Both are whole numbers, on a clock that the clients share.
"""  # noqa: E501 (a table)

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any, Final

from kingslayer.coordinator.machine.outcome import DONE, NO_SUCH_KEY, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import (
    BadRequestError,
    Fields,
    HttpRoute,
    microseconds,
    text,
    texts,
    whole,
)


def _submit(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    priority = fields.get("priority", 0)
    if type(priority) is not int or abs(priority) >= 1 << 53:
        raise BadRequestError('"priority" must be an integer between -2^53 and 2^53')
    spec: dict[str, Any] = {
        "type": text(fields["type"], "type") if fields.get("type", "") != "" else "",
        "priority": priority,
        "payload": fields.get("payload"),
        "capabilities": texts(fields.get("capabilities", []), "capabilities"),
        "preferred": texts(fields.get("preferred", []), "preferred"),
        "excluded": texts(fields.get("excluded", []), "excluded"),
        "affinity": None if fields.get("affinity") is None else text(fields["affinity"], "affinity"),
        "retries_max": whole(fields.get("retries_max", 0), "retries_max"),
        "timeout": microseconds(fields.get("timeout_s", 1), "timeout_s"),
    }
    deadline = None if fields.get("last") is None else whole(fields["last"], "last")
    replica.write(client, ["submit", text(name, "the task's id"), spec, deadline])


def _status(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    clients_now = whole(fields.get("now", 0), "now")

    def query(state: ReplicatedState) -> RequestOutcome:
        task = state.tasks.all.get(name)
        if task is None:
            return outcome(NO_SUCH_KEY, error="no such task")
        submitted = {"type": task.wanted["type"], "payload": task.wanted["payload"]}
        status = task.status(state.time, clients_now)
        return outcome(DONE, state=status, epoch=task.epoch, worker=task.worker, result=task.result, **submitted)

    replica.read(client, query)


def _claim(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    capabilities = texts(fields.get("capabilities", []), "capabilities")
    now = whole(fields.get("now", 0), "now")
    replica.write(client, ["claim", text(fields.get("worker"), "worker"), capabilities, name or None, now])


def _finish(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    replica.write(client, ["finish", name, whole(fields.get("epoch"), "epoch"), fields.get("result")])


def _give_back(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    replica.write(client, ["fail", name, whole(fields.get("epoch"), "epoch")])


def _pass_on(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    capabilities = texts(fields["capabilities"], "capabilities") if "capabilities" in fields else None
    worker = text(fields.get("worker"), "worker")
    replica.write(client, ["pass", name, whole(fields.get("epoch"), "epoch"), worker, capabilities])


TASK_ROUTES: Final[Mapping[str, Mapping[str, HttpRoute]]] = {
    "tasks": {
        "POST": HttpRoute(
            _submit, "type priority payload last capabilities preferred excluded affinity retries_max timeout_s"
        ),
        "GET": HttpRoute(_status, "now"),
    },
    "claims": {
        "POST": HttpRoute(_claim, "worker capabilities now"),
        "PUT": HttpRoute(_finish, "epoch result"),
        "DELETE": HttpRoute(_give_back, "epoch"),
        "PATCH": HttpRoute(_pass_on, "epoch worker capabilities"),
    },
}
