"""Determines which optional features, such as task priorities, a system's TOML file declares or implies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.facets import functions_of
from kingslayer.api.features import FENCED_REPORTS, NAMED_GRANTS, ON_REQUEST, PARTS, PORTABLE_GRANTS, Features
from kingslayer.clusters.systems.described.tables import require_keys, table
from kingslayer.clusters.systems.described.templates import names_in

PAGE: Final = "`kingslayer docs reference-features`"
SESSION: Final = "session"
"""The name of the optional request that opens a session, and of the placeholder for the session's id."""
WITH_SESSIONS: Final = ("lock", "election", "tasks")

_TTLS: Final = ("ttl_s", "ttl_ms", "task.timeout_s", "task.timeout_ms")
_OWNERS: Final = ("claim.token", "claim.epoch", "claim.worker", "claim", "client", SESSION)
_NAMES: Final = {
    "lock": (("extend", "is_held", "release"), ("grant.id", "grant.token")),
    "election": (("renew", "resign"), ("leadership.term",)),
    "tasks": (("complete", "fail", "heartbeat"), ("claim.token", "claim.epoch")),
}
"""By facet, the requests of a holder, and the placeholders by which such a request names its grant."""
_SUBMITTED: Final = {
    "priorities": ("task.priority", "task.rank"),
    "capabilities": ("task.capabilities",),
    "excluded": ("task.excluded",),
    "deadlines": ("task.deadline_s",),
    "retries": ("task.retries_max", "task.attempts_max"),
}
"""Maps each optional task queue feature to the placeholders whose use in the `submit` request implies it."""


def take_features(requests: dict[str, Any], of_program: Sequence[str], file: str) -> dict[str, Features]:
    """Return the optional features of each group of operations (facet), such as "lock".

    The keys that declare features are removed from `requests`.

    Args:
        of_program: the facets that the client program implements. Their tables may only declare features.

    Raises:
        UsageError: the description is wrong.
    """
    found = {}
    for facet in (name for name in PARTS if name in requests or name in of_program):
        raw = requests.get(facet, {})
        where = f"{file}: [client.{facet}]"
        if facet == "register" and not (isinstance(raw, dict) and raw.keys() & {"delete", "has"}):
            continue
        if isinstance(raw, dict) and "watch" in raw:
            raise UsageError(f"{where} has an unknown key 'watch'", "remove it: kingslayer polls `leader` instead")
        sessions = [SESSION] if facet in WITH_SESSIONS else []
        known = [*functions_of(facet), *sessions, *Features.__struct_fields__]
        if facet == "register":
            known = [*functions_of(facet), "create", "has"]
        require_keys(raw, known, (), where)
        stated = table({key: raw.pop(key) for key in Features.__struct_fields__ if key in raw}, Features, where, PAGE)
        if raw or facet not in of_program:
            stated = _of_requests(facet, raw, stated, where)
        else:
            requests.pop(facet, None)
        if mistake := stated.mistake(facet):
            raise UsageError(f"{where} {mistake}", f"see {PAGE}")
        found[facet] = stated
    return found


def _of_requests(facet: str, raw: Mapping[str, Any], stated: Features, where: str) -> Features:
    optional = [part for part in PARTS[facet] if part in functions_of(facet) and part != "watch"]
    is_whole = all(name in raw or name in ON_REQUEST for name in optional)
    parts = {name: name in raw for name in optional}
    if facet == "tasks":
        parts |= _of_tasks(raw)
        if is_whole and stated.has is None and parts["epochs"]:  # the whole protocol, whatever its requests send
            parts |= {part: True for part in PARTS[facet] if part not in ON_REQUEST}
            parts["server_ids"] = isinstance(_result(raw, "submit"), dict)
    elif facet in ("lock", "election"):
        parts["owner_check"] = _can_refuse(raw.get("release", raw.get("resign")))
        parts |= {"watch": "leader" in raw, "terms": _returns(raw, "campaign", "term")}
        grants = [name for name in ("acquire", "try_acquire", "campaign") if name in raw]
        has_ttl = _sends(raw, _TTLS) or any(_returns(raw, name, "ttl_s") for name in grants)
        if grants and stated.expires and not (is_whole or has_ttl or stated.ttl_s):
            raise UsageError(
                f"{where} does not say how long a hold lasts",
                'send {ttl_s} or {ttl_ms}; or give the server\'s own time, as in ttl_s = 3; or write ends = "never"',
            )
    has = [part for part in PARTS[facet] if parts.get(part)]
    found = replace(stated, has=[*has, *(stated.has or ())], ends=stated.ends or "ttl")
    if facet == "tasks" and "owner_check" not in found:
        found = replace(found, without=[*dict.fromkeys((*found.without, *_unchecked(raw, found)))])
    if "owner_check" not in found or SESSION in raw:
        return found

    implied = [NAMED_GRANTS] if _names_grants(facet, raw) else []
    if _is_portable(facet, raw) and not found.needs_connection:
        implied.append(PORTABLE_GRANTS)
    return replace(found, promises=[*dict.fromkeys((*implied, *found.promises))]) if implied else found


def _is_portable(facet: str, raw: Mapping[str, Any]) -> bool:
    """Return whether each request of a holder says whose it is. The client of an election remembers more than that."""
    if facet != "lock":
        return facet == "tasks"
    requests, names_of_grants = _NAMES[facet]
    return all(_sends(raw[name], (*names_of_grants, "client")) for name in requests if name in raw)


def _unchecked(raw: Mapping[str, Any], features: Features) -> list[str]:
    """Return what a queue that never refuses a former worker does without, by what its reports send."""
    requests, names_of_claims = _NAMES["tasks"]
    reports = [raw[name] for name in requests if name in raw]
    if all(_sends(report, names_of_claims) for report in reports):
        return ["owner_check"]  # it can tell a former worker, so only the refusal is missing
    if "owner_check" in features.without and not all(_sends(report, _OWNERS) for report in reports):
        return [FENCED_REPORTS]
    return []


def _names_grants(facet: str, raw: Mapping[str, Any]) -> bool:
    requests, placeholders = _NAMES.get(facet, ((), ()))
    sent = [raw[name] for name in requests if name in raw]
    return bool(sent) and all(_sends(request, placeholders) and _can_refuse(request) for request in sent)


def _of_tasks(raw: Mapping[str, Any]) -> dict[str, bool]:
    reports = [raw[name] for name in ("complete", "fail", "heartbeat") if name in raw]
    return {part: _sends(raw.get("submit"), names) for part, names in _SUBMITTED.items()} | {
        "results": _sends(raw.get("complete"), ["result"]) and _returns(raw, "status", "result"),
        "timeouts": _sends([raw.get("submit"), raw.get("claim")], _TTLS),
        "owner_check": all(_sends(report, _OWNERS) and _can_refuse(report) for report in reports),
        "epochs": _returns(raw, "claim", "epoch"),
        "server_ids": _result(raw, "submit") is not None,
    }


def _sends(request: Any, placeholders: Sequence[str]) -> bool:
    return not names_in(request).isdisjoint(placeholders)


def _can_refuse(request: Any) -> bool:
    return isinstance(request, dict) and ("no" in request or "result" in request)


def _result(raw: Mapping[str, Any], name: str) -> Any:
    return raw[name].get("result") if isinstance(raw.get(name), dict) else None


def _returns(raw: Mapping[str, Any], name: str, field: str) -> bool:
    """Return whether the request `name` extracts `field` from its response.

    A `result` that is a single path instead of a table counts as extracting `term` and `epoch`.
    """
    result = _result(raw, name)
    return field in result if isinstance(result, dict) else result is not None and field in ("term", "epoch")
