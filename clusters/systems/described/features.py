"""Determines which optional features, such as task priorities, a system's TOML file declares or implies.

Throughout, `raw` is a facet's table of HTTP requests, by method name.

Three promises are inferred here. NAMED_GRANTS: a request about an old grant does not affect the same client's new one.
PORTABLE_GRANTS: one client can use the grant of another. FENCED_REPORTS: a former worker's report changes nothing. The
parts in ON_REQUEST, such as `heartbeat`, are not expected even of a complete service.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.features import (
    FENCED_REPORTS,
    FINAL_EXPIRY,
    LONGER_RENEWALS,
    NAMED_GRANTS,
    ON_REQUEST,
    PORTABLE_GRANTS,
    Features,
)
from kingslayer.api.optional_parts import facets_with_parts, parts_of
from kingslayer.clusters.systems.described.tables import require_keys, table
from kingslayer.clusters.systems.described.templates import names_in
from kingslayer.primitives import roles
from kingslayer.primitives.catalog import BUILT_IN, functions_of, has_sessions
from kingslayer.primitives.lock import LOCK, LOCK_FINAL_EXPIRY
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import resolve
from kingslayer.primitives.tasks import TASKS

PAGE: Final = "`kingslayer docs features`"
SESSION: Final = "session"
"""The name of the optional request that opens a session, and of the placeholder for the session's id."""

_TTLS: Final = ("ttl_s", "ttl_ms", "task.timeout_s", "task.timeout_ms")
_OWNERS: Final = ("claim.token", "claim.epoch", "claim.worker", "claim", "client", SESSION)
"""The placeholders by which a report can tell the server who sends it."""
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
    by_facet = {}
    for facet in (name for name in facets_with_parts() if name in requests or name in of_program):
        raw = requests.get(facet, {})
        where = f"{file}: [client.{facet}]"
        # A plain register has no features to declare.
        if facet == "register" and not (isinstance(raw, dict) and raw.keys() & {"delete", "has", "without"}):
            continue
        if isinstance(raw, dict) and "watch" in raw:
            raise UsageError(f"{where} has an unknown key 'watch'", "remove it: kingslayer polls `leader` instead")

        sessions = [SESSION] if has_sessions(facet) else []
        known = [*functions_of(facet), *sessions, *Features.__struct_fields__]
        if facet == "register":
            known = [*functions_of(facet), "create", "has", "without"]
        require_keys(raw, known, (), where)

        declared = table({key: raw.pop(key) for key in Features.__struct_fields__ if key in raw}, Features, where, PAGE)
        # Whatever is left in the table is an HTTP request.
        is_served_over_http = raw or facet not in of_program
        if is_served_over_http:
            declared = _with_implied_times(facet, raw, _with_implied_features(facet, raw, declared, where))
        else:
            requests.pop(facet, None)
        if mistake := declared.mistake(facet):
            raise UsageError(f"{where} {mistake}", f"see {PAGE}")
        by_facet[facet] = declared
    return by_facet


def leaves_expiry_open(lock: Features, withdrawn: Sequence[str]) -> bool:
    """Return whether a lock could promise FINAL_EXPIRY, and its description does not mention that promise."""
    is_mentioned = with_lazy_expiry(lock) == lock or LOCK_FINAL_EXPIRY.name in (*withdrawn, *lock.without)
    return LOCK_FINAL_EXPIRY in resolve("lock", lock) and not is_mentioned


def with_lazy_expiry(features: Features) -> Features:
    """Withdraw the promise FINAL_EXPIRY from a lock, unless the description mentions that promise.

    Many locks over SQL renew by the owner alone. That succeeds only if nobody else has had the lock, so it is safe.
    """
    if FINAL_EXPIRY in (*features.promises, *features.without, *(features.has or ())):
        return features
    return replace(features, without=[*features.without, FINAL_EXPIRY])


def _implied_parts(facet: str, raw: Mapping[str, Any], declared: Features, where: str) -> list[str]:
    """Return the parts that a facet's requests show. Raise UsageError if nothing says how long a hold lasts."""
    optional_methods = [part for part in parts_of(facet) if part in functions_of(facet) and part != "watch"]
    has_all_methods = all(name in raw or name in ON_REQUEST for name in optional_methods)
    has_part = {name: name in raw for name in optional_methods}
    if facet == "tasks":
        has_part |= _parts_of_queue(raw)
        # A queue with the whole task protocol has all the usual parts, whatever its requests send.
        has_whole_protocol = has_all_methods and declared.has is None and has_part["epochs"]
        if has_whole_protocol:
            has_part |= {part: True for part in parts_of(facet) if part not in ON_REQUEST}
            has_part["server_ids"] = isinstance(_result(raw, "submit"), dict)
    elif facet in ("lock", "election"):
        has_part["owner_check"] = _can_refuse(raw.get("release", raw.get("resign")))
        # kingslayer emulates `watch` by polling `leader`.
        has_part |= {"watch": "leader" in raw, "terms": _returns(raw, "campaign", "term")}

        granting_methods = [name for name in roles.EXCLUSIVE_TAKES if name in raw]
        has_ttl = _sends(raw, _TTLS) or any(_returns(raw, name, "ttl_s") for name in granting_methods)
        is_duration_known = has_all_methods or has_ttl or declared.ttl_s
        if granting_methods and declared.expires and not is_duration_known:
            raise UsageError(
                f"{where} does not say how long a hold lasts",
                'send {ttl_s} or {ttl_ms}; or give the server\'s own time, as in ttl_s = 3; or write ends = "never"',
            )
    return [part for part in parts_of(facet) if has_part.get(part)]


def _with_implied_features(facet: str, raw: Mapping[str, Any], declared: Features, where: str) -> Features:
    """Return the declared features together with the parts and promises that the HTTP requests imply."""
    implied_parts = _implied_parts(facet, raw, declared, where)
    features = replace(declared, has=[*implied_parts, *(declared.has or ())], ends=declared.ends or "ttl")
    if facet == "tasks" and "owner_check" not in features:
        features = replace(
            features, without=[*dict.fromkeys((*features.without, *_missing_owner_checks(raw, features)))]
        )

    # The promises below need a server that knows a holder by what its request says, and not by its session.
    if "owner_check" not in features or SESSION in raw:
        return features

    implied_promises = [NAMED_GRANTS] if _names_grants(facet, raw) else []
    if _is_portable(facet, raw) and not features.needs_connection:
        implied_promises.append(PORTABLE_GRANTS)
    return (
        replace(features, promises=[*dict.fromkeys((*implied_promises, *features.promises))])
        if implied_promises
        else features
    )


def _with_implied_times(facet: str, raw: Mapping[str, Any], features: Features) -> Features:
    """Return the features together with what the requests say about the times to live that clients can ask for."""
    if Trait.EXPIRING not in BUILT_IN[facet].traits:
        return features

    # Unless the unit is declared, it is "none" if only renewals or no requests send a TTL ({task} contains one),
    # and "ms" if the requests send TTLs only in milliseconds.
    non_renewals = [request for name, request in raw.items() if name not in roles.RENEWALS]
    if not features.ttl_unit and not _sends(non_renewals, (*_TTLS, "task")):
        features = replace(features, ttl_unit="none")
    elif not features.ttl_unit and _sends(non_renewals, _TTLS) and not _sends(raw, ("ttl_s", "task.timeout_s")):
        features = replace(features, ttl_unit="ms")

    # An `extend` that sends a TTL can lengthen the hold. The TTL of a client session, however, is usually fixed.
    if _sends(raw.get("extend"), _TTLS) and SESSION not in raw:
        return replace(features, promises=[*dict.fromkeys((*features.promises, LONGER_RENEWALS))])
    return features


def _is_portable(facet: str, raw: Mapping[str, Any]) -> bool:
    """Return whether another client could use a grant, because each request of a holder says whose grant it is.

    A claim of a task is always portable. A leadership never is: its client remembers more than the grant contains.
    """
    if facet != "lock":
        return facet == "tasks"
    placeholders = (*LOCK.grant_placeholders, "client")
    return all(_sends(request, placeholders) for request in _holder_requests(facet, raw))


def _missing_owner_checks(raw: Mapping[str, Any], features: Features) -> list[str]:
    """Return what to add to `without` for a queue that lacks `owner_check`, judging by what its reports send.

    With "owner_check" in `without`, the queue need not refuse a former worker's report, but FENCED_REPORTS is still
    checked. Otherwise the queue is assumed not to tell its workers apart, and neither promise is checked.
    """
    reports = _holder_requests("tasks", raw)
    if all(_sends(report, TASKS.grant_placeholders) for report in reports):
        return ["owner_check"]  # the queue can recognize a former worker, so only the refusal is missing
    if "owner_check" in features.without and not all(_sends(report, _OWNERS) for report in reports):
        # The user has withdrawn only the refusal, but a server cannot ignore a former worker that it cannot recognize.
        return [FENCED_REPORTS]
    return []


def _names_grants(facet: str, raw: Mapping[str, Any]) -> bool:
    """Return whether each request of a holder names its grant and can be refused, so that old grants are told apart."""
    placeholders = BUILT_IN[facet].grant_placeholders
    requests = _holder_requests(facet, raw)
    return bool(requests) and all(_sends(request, placeholders) and _can_refuse(request) for request in requests)


def _parts_of_queue(raw: Mapping[str, Any]) -> dict[str, bool]:
    """Return whether a task queue has each optional part, judging by what its requests send and extract."""
    reports = _holder_requests("tasks", raw)
    return {part: _sends(raw.get("submit"), names) for part, names in _SUBMITTED.items()} | {
        "results": _sends(raw.get("complete"), ["result"]) and _returns(raw, "status", "result"),
        "timeouts": _sends([raw.get("submit"), raw.get("claim")], _TTLS),
        "owner_check": all(_sends(report, _OWNERS) and _can_refuse(report) for report in reports),
        "epochs": _returns(raw, "claim", "epoch"),
        "server_ids": _result(raw, "submit") is not None,
    }


def _holder_requests(facet: str, raw: Mapping[str, Any]) -> list[Any]:
    """Return the described requests that a holder sends about its own grant."""
    return [raw[name] for name in BUILT_IN[facet].holder_requests() if name in raw]


def _sends(request: Any, placeholders: Sequence[str]) -> bool:
    """Return whether a request uses any of these placeholders."""
    return not names_in(request).isdisjoint(placeholders)


def _can_refuse(request: Any) -> bool:
    """Return whether a request says how to recognize a refusal: by a response under `no`, or by its `result`."""
    return isinstance(request, dict) and ("no" in request or "result" in request)


def _result(raw: Mapping[str, Any], name: str) -> Any:
    """Return the key `result` of a request, which locates values in the response; None if there is none."""
    return raw[name].get("result") if isinstance(raw.get(name), dict) else None


def _returns(raw: Mapping[str, Any], name: str, field: str) -> bool:
    """Return whether the request `name` extracts `field` from its response.

    A `result` that is a single path instead of a table locates a whole leadership or claim. That counts as extracting
    `term` and `epoch`.
    """
    result = _result(raw, name)
    return field in result if isinstance(result, dict) else result is not None and field in ("term", "epoch")
