"""The requests that clients send, as paths and JSON, and what they mean for the replica.

| request | body | does |
|---|---|---|
| `GET /keys/KEY` | | reads a key, linearizably |
| `PUT /keys/KEY` | `{"value": …, "if": …, "lease": …}` | sets it; with `if`, only if it has this value |
| `POST /keys/KEY` | `{"value": …, "ttl_s": …, "wait_s": …}` | adds it with a lease of its own |
| `DELETE /keys/KEY` | | removes it |
| `GET /changes?prefix=…&from=…` | | streams all changes from a revision on; without `from`: from now on |
| `GET /revision` | | returns the revision of the newest change, linearizably |
| `PUT /compaction` | `{"revision": …}` | drops the changes before a revision |
| `POST /leases` | `{"ttl_s": …}` | grants a lease |
| `GET /leases/ID` | | says whether it is valid |
| `PUT /leases/ID`, `DELETE /leases/ID` | | renews it, revokes it |
| `/tasks`, `/claims` | | see task_api.py |
| `/transactions` | | see transaction_api.py |
| `/members`, `/health` | | see member_api.py |
| `GET /status`, `GET /digest?index=…` | | what this node knows, without asking the others |
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Mapping
from functools import lru_cache
from math import isfinite
from typing import Any, Final
from urllib.parse import parse_qsl, unquote

from kingslayer.coordinator.machine.outcome import DONE, NO_SUCH_KEY, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.member_api import MEMBER_ROUTES
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import (
    BadRequestError,
    Fields,
    HttpRoute,
    canonical,
    check_fields,
    checked_key,
    microseconds,
    whole,
)
from kingslayer.coordinator.node.task_api import TASK_ROUTES
from kingslayer.coordinator.node.transaction_api import TRANSACTION_ROUTES

NOT_ALLOWED: Final = 405
LEVELS_MAX: Final = 100
WAIT_US_MAX: Final = 4_000_000
"""A request can wait this long for a key. The node answers every request somewhat later than this."""


def handle(replica: Replica, client: Hashable, method: str, target: str, body: bytes | Fields) -> RequestOutcome | None:
    """Carry out a request.

    Args:
        client: gets the outcome in a later turn of the replica, if this returns None.
        method, target, body: the parts of the HTTP request. A client in the same process can give the decoded body.

    Returns:
        The outcome, if it is known at once.

    Raises:
        BadRequestError: the request makes no sense.
    """
    path, _, query = target.partition("?")
    kind, _, name = path.removeprefix("/").partition("/")
    route = _ROUTES.get(kind, {}).get(method)
    if route is None:
        # Suggest the methods of this path, or else all paths.
        known = _ROUTES.get(kind) or [f"/{route}" for route in (*_ROUTES, "changes")]
        raise BadRequestError(f"{method} {path}: there is no such request; use one of {', '.join(known)}", NOT_ALLOWED)
    if query and method != "GET":
        raise BadRequestError(f"{method} takes its fields in the JSON body, not in the query string")
    if name and method == "POST" and kind not in ("keys", "tasks", "claims"):
        raise BadRequestError(f"POST /{kind} takes no name in its path: send the request to /{kind} itself")

    fields: Mapping[str, Any]
    if method == "GET":
        fields = _query(query)
    elif isinstance(body, bytes):
        fields = _object(body)
    else:
        fields = body
    check_fields(fields, route.fields)
    try:
        return route.carry_out(replica, client, _unquoted(name), fields)
    except UnicodeDecodeError:
        raise BadRequestError("the request's path is not valid UTF-8") from None


@lru_cache(maxsize=256)
def _unquoted(name: str) -> str:
    return unquote(name, errors="strict")


def _query(text: str) -> dict[str, str]:
    try:
        return dict(parse_qsl(text, keep_blank_values=True, errors="strict")) if text else {}
    except ValueError as error:
        raise BadRequestError(f"the query string cannot be parsed: {error}") from None


def _object(body: bytes) -> dict[str, Any]:
    """Parse a request's body as a JSON object. An empty body has no fields."""
    if not body:
        return {}
    try:
        parsed = json.loads(body)
        _require_json(parsed)
    except (ValueError, RecursionError) as error:
        raise BadRequestError(f"the request body is not valid JSON: {error}") from None
    if not isinstance(parsed, dict):
        raise BadRequestError("the request body is not a JSON object")
    return parsed


def _require_json(value: Any, level: int = 0) -> None:
    """Reject values that Python's JSON parser accepts, but that other clients may be unable to parse.

    Raises:
        ValueError: there is a number like NaN or 1e999, half a surrogate pair, or too many levels.
    """
    if level > LEVELS_MAX:
        raise ValueError(f"it is nested more than {LEVELS_MAX} levels deep")
    if isinstance(value, str):
        value.encode()  # raises for half a surrogate pair
    elif isinstance(value, float) and not isfinite(value):
        raise ValueError(f"{value} is not a valid JSON number")
    elif isinstance(value, (dict, list)):
        for item in value:
            _require_json(item, level + 1)
        for item in value.values() if isinstance(value, dict) else ():
            _require_json(item, level + 1)


def _get_key(replica: Replica, client: Hashable, key: str, fields: Mapping[str, Any]) -> None:
    def query(state: ReplicatedState) -> RequestOutcome:
        value = state.keys.get(key)
        store_revision = state.keys.revision
        if value is None:
            return outcome(NO_SUCH_KEY, error="no such key", at=store_revision)
        return RequestOutcome(DONE, f'{{"value": {value.text}, "revision": {value.revision}, "at": {store_revision}}}')

    replica.read(client, query)


def _put_key(replica: Replica, client: Hashable, key: str, fields: Mapping[str, Any]) -> None:
    lease = whole(fields.get("lease", 0), "lease")
    expected = canonical(fields["if"]) if "if" in fields else None
    replica.write(client, ["set", key, _value(key, fields), lease, expected])


def _post_key(replica: Replica, client: Hashable, key: str, fields: Mapping[str, Any]) -> None:
    ttl = microseconds(fields.get("ttl_s"), "ttl_s")
    wait = microseconds(fields.get("wait_s", 0), "wait_s", least_s=0)
    if wait > WAIT_US_MAX:
        raise BadRequestError(f'"wait_s" must be at most {WAIT_US_MAX // 1_000_000} seconds')
    replica.write(client, ["take", key, _value(key, fields), ttl, wait])


def _value(key: str, fields: Mapping[str, Any]) -> str:
    """Validate the key and the value of a write, and return the value as canonical JSON."""
    checked_key(key)
    if "value" not in fields:
        raise BadRequestError('the field "value" is missing from the request')
    return canonical(fields["value"])


def _delete_key(replica: Replica, client: Hashable, key: str, fields: Mapping[str, Any]) -> None:
    replica.write(client, ["delete", key])


def _get_revision(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    replica.read(client, lambda state: outcome(DONE, revision=state.keys.revision))


def _compact(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    replica.write(client, ["compact", whole(fields.get("revision"), "revision")])


def _grant(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    replica.write(client, ["grant", microseconds(fields.get("ttl_s"), "ttl_s")])


def _get_lease(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    lease = whole(name, "the lease's id")

    def query(state: ReplicatedState) -> RequestOutcome:
        stored_lease = state.leases.get(lease)
        if stored_lease is None:
            return outcome(NO_SUCH_KEY, error="the lease has ended")
        return outcome(DONE, lease=lease, keys=list(stored_lease.keys))

    replica.read(client, query)


def _renew(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    ttl = microseconds(fields["ttl_s"], "ttl_s") if "ttl_s" in fields else None
    replica.write(client, ["renew", whole(name, "the lease's id"), ttl])


def _revoke(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> None:
    replica.write(client, ["revoke", whole(name, "the lease's id")])


def _status(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> RequestOutcome:
    raft = replica.raft
    difference = replica.difference
    leader = None if raft.leader is None else raft.members.now.members.get(raft.leader)
    return outcome(
        DONE,
        node=replica.me,
        role=raft.role.value if raft.members.may_lead else "learner",
        term=raft.term,
        leader=raft.leader,
        leader_address=None if leader is None else leader.address,
        applied=replica.state.index,
        differs=None if difference is None else difference._asdict(),
    )


def _digest(replica: Replica, client: Hashable, name: str, fields: Mapping[str, Any]) -> RequestOutcome:
    index = whole(fields.get("index", replica.state.index), "index")
    digest = replica.state.digest_at(index)
    if digest is None:
        return outcome(NO_SUCH_KEY, error="the digest of this index is not kept, or the index was not applied yet")
    return outcome(DONE, index=index, digest=f"{digest:08x}")


_ROUTES: Final[Mapping[str, Mapping[str, HttpRoute]]] = {
    "keys": {
        "GET": HttpRoute(_get_key),
        "PUT": HttpRoute(_put_key, "value if lease"),
        "POST": HttpRoute(_post_key, "value ttl_s wait_s"),
        "DELETE": HttpRoute(_delete_key),
    },
    "revision": {"GET": HttpRoute(_get_revision)},
    "compaction": {"PUT": HttpRoute(_compact, "revision")},
    "leases": {
        "POST": HttpRoute(_grant, "ttl_s"),
        "GET": HttpRoute(_get_lease),
        "PUT": HttpRoute(_renew, "ttl_s"),
        "DELETE": HttpRoute(_revoke),
    },
    "status": {"GET": HttpRoute(_status)},
    "digest": {"GET": HttpRoute(_digest, "index")},
    **TASK_ROUTES,
    **TRANSACTION_ROUTES,
    **MEMBER_ROUTES,
}


def watch_fields(target: str) -> tuple[str, int | None] | None:
    """Return the prefix and the first revision of a watch; None if this is another request.

    Raises:
        BadRequestError: its fields make no sense.
    """
    path, _, query = target.partition("?")
    if path != "/changes":
        return None
    given = _query(query)
    check_fields(given, "prefix from")
    return given.get("prefix", ""), whole(given["from"], "from") if "from" in given else None
