"""Determines which optional features, such as task priorities, a system's TOML file declares or implies.

Throughout, `raw` is a facet's table of HTTP requests, by method name.

What a holder's request can do is inferred from that request alone, so one more request takes no check from another.
The parts in ON_REQUEST, such as `heartbeat`, are not expected even of a complete service.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.features import (
    FENCED_REPORTS,
    FINAL_EXPIRY,
    LONGER_RENEWALS,
    NAMED_GRANTS,
    ON_REQUEST,
    OWNER_CHECK,
    PORTABLE_GRANTS,
    Features,
    full_names,
)
from kingslayer.api.optional_parts import OPTIONAL_PARTS, facets_with_parts, parts_of
from kingslayer.clusters.systems.described.tables import require_keys, table
from kingslayer.clusters.systems.described.templates import names_in
from kingslayer.primitives import roles, tasks
from kingslayer.primitives.catalog import BUILT_IN, functions_of, has_sessions
from kingslayer.primitives.lock import LOCK, LOCK_FINAL_EXPIRY
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import resolve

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


def stated_features(requests: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return, by facet, the keys of its table that declare features."""
    tables = {facet: raw for facet, raw in requests.items() if isinstance(raw, dict)}
    return {facet: {key: raw[key] for key in Features.__struct_fields__ if key in raw} for facet, raw in tables.items()}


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
        if FINAL_EXPIRY in declared.without:  # later, this word alone may also be `with_lazy_expiry`'s
            declared = replace(declared, without=[*dict.fromkeys((*declared.without, *full_names(facet, declared)))])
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
    has_part = {name: name in raw for name in _optional_methods(facet)}
    if facet == "tasks":
        has_part |= _parts_of_queue(raw)
        if _has_whole_protocol(facet, raw, declared):
            has_part |= {part: True for part in parts_of(facet) if part not in ON_REQUEST}
            has_part["server_ids"] = isinstance(_result(raw, "submit"), dict)
    elif facet in ("lock", "election"):
        has_part[OWNER_CHECK] = _can_refuse(raw.get("release", raw.get("resign")))
        # kingslayer emulates `watch` by polling `leader`.
        has_part |= {"watch": "leader" in raw, "terms": _returns(raw, "campaign", "term")}

        granting_methods = [name for name in roles.EXCLUSIVE_TAKES if name in raw]
        has_ttl = _sends(raw, _TTLS) or any(_returns(raw, name, "ttl_s") for name in granting_methods)
        is_duration_known = _has_all_methods(facet, raw) or has_ttl or declared.ttl_s
        if granting_methods and declared.expires and not is_duration_known:
            raise UsageError(
                f"{where} does not say how long a hold lasts",
                'send {ttl_s} or {ttl_ms}; or give the server\'s own time, as in ttl_s = 3; or write ends = "never"',
            )
    return [part for part in parts_of(facet) if has_part.get(part)]


def _optional_methods(facet: str) -> list[str]:
    return [part for part in parts_of(facet) if part in functions_of(facet) and part != "watch"]


def _has_all_methods(facet: str, raw: Mapping[str, Any]) -> bool:
    return all(name in raw or name in ON_REQUEST for name in _optional_methods(facet))


def _has_whole_protocol(facet: str, raw: Mapping[str, Any], declared: Features) -> bool:
    """Return whether a queue has all the usual parts, whatever its requests send."""
    has_epochs = facet == "tasks" and _returns(raw, "claim", "epoch")
    return has_epochs and declared.has is None and _has_all_methods(facet, raw)


def _with_implied_features(facet: str, raw: Mapping[str, Any], declared: Features, where: str) -> Features:
    """Return the declared features together with the parts and promises that the HTTP requests imply."""
    implied_parts = _implied_parts(facet, raw, declared, where)
    features = replace(declared, has=[*implied_parts, *(declared.has or ())], ends=declared.ends or "ttl")
    if facet == "tasks" and OWNER_CHECK in declared.without:
        # Withdraw it afterwards, by its full name, so that both names leave the same promises.
        others = [entry for entry in declared.without if entry != OWNER_CHECK]
        features = replace(features, without=[*others, tasks.OWNER_CHECK.name])
    if facet == "tasks" and OWNER_CHECK not in (declared.has or ()):
        features = _with_checks_of_reports(raw, declared, features)

    # The promises below need a server that knows a holder by what its request says, and not by its session.
    if OWNER_CHECK not in features or SESSION in raw:
        return features

    implied = []
    requests = _holder_requests(facet, raw)
    placeholders = BUILT_IN[facet].grant_placeholders
    exact = [name for name, request in requests.items() if _sends(request, placeholders) and _can_refuse(request)]
    if exact and NAMED_GRANTS not in declared.promises:
        implied.append(NAMED_GRANTS)
        features = _only_for(exact, NAMED_GRANTS, requests, features)
    if _is_portable(facet, raw) and not features.needs_connection:
        implied.append(PORTABLE_GRANTS)
    return replace(features, promises=[*dict.fromkeys((*implied, *features.promises))]) if implied else features


def _with_checks_of_reports(raw: Mapping[str, Any], declared: Features, features: Features) -> Features:
    """Return a queue's features with the reports that say who sends them, and with those that can also be refused."""
    reports = _holder_requests("tasks", raw)
    # The protocol `Tasks` states both promises for its own reports, of which `heartbeat` is none.
    stated = ("complete", "fail") if _has_whole_protocol("tasks", raw, declared) else ()
    named = [name for name, report in reports.items() if name in stated or _sends(report, _OWNERS)]
    refusing = [name for name in named if name in stated or _can_refuse(reports[name])]

    if FENCED_REPORTS not in (declared.has or ()):
        features = _only_for(named, FENCED_REPORTS, reports, features)
    if refusing:
        return _only_for(refusing, OWNER_CHECK, reports, features)
    return replace(features, has=[*dict.fromkeys((*(features.has or ()), FENCED_REPORTS))]) if named else features


def _only_for(names: Sequence[str], promise: str, requests: Iterable[str], features: Features) -> Features:
    """Return the features with a promise that holds for only some of a holder's requests."""
    others = [name for name in requests if name not in names]
    if not others:
        return features
    exceptions = [*dict.fromkeys((*features.not_for.get(promise, ()), *others))]
    return replace(features, not_for={**features.not_for, promise: exceptions})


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
    """Return whether another client could use a grant, because a release says whose grant it ends.

    A claim of a task is always portable. A leadership never is: its client remembers more than the grant contains.
    """
    if facet != "lock":
        return facet == "tasks"
    return _sends(raw.get("release"), (*LOCK.grant_placeholders, "client"))


def _parts_of_queue(raw: Mapping[str, Any]) -> dict[str, bool]:
    """Return whether a task queue has each optional part, judging by what its requests send and extract."""
    reports = _holder_requests("tasks", raw).values()
    return {part: _sends(raw.get("submit"), names) for part, names in _SUBMITTED.items()} | {
        "results": _sends(raw.get("complete"), ["result"]) and _returns(raw, "status", "result"),
        "timeouts": _sends([raw.get("submit"), raw.get("claim")], _TTLS),
        OWNER_CHECK: any(_sends(report, _OWNERS) and _can_refuse(report) for report in reports),
        "epochs": _returns(raw, "claim", "epoch"),
        "server_ids": _result(raw, "submit") is not None,
    }


def _holder_requests(facet: str, raw: Mapping[str, Any]) -> dict[str, Any]:
    """Return the described requests that a holder sends about its own grant, by name."""
    return {name: raw[name] for name in OPTIONAL_PARTS[facet].holder_requests if name in raw}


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
