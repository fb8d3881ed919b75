"""Tables such as [client.register]: each method's HTTP request, and how to extract its result.

A request lists under `no` the responses that mean a refusal. A path with `is_stored` locates a value that a client has
written as JSON.
"""

from __future__ import annotations

import types
from collections.abc import Collection, Mapping
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.facets import Grant
from kingslayer.api.features import FULL, Features
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.features import SESSION
from kingslayer.clusters.systems.described.methods import (
    DEFAULTED_FIELDS,
    FIELDS_FROM_ARGUMENTS,
    RENEWALS,
    Method,
    is_struct,
    methods_of,
)
from kingslayer.clusters.systems.described.requests import (
    HEADER,
    HttpDefaults,
    RequestTable,
    RequestTemplate,
    ResponsePath,
)
from kingslayer.clusters.systems.described.tables import require_keys, table
from kingslayer.clusters.systems.described.templates import Values, names_in
from kingslayer.clusters.systems.shared.http import Reply
from kingslayer.primitives import roles
from kingslayer.primitives.catalog import emulated_of, has_sessions

CREATE: Final = "create"
"""The optional request that creates a key only if it is missing. It replaces a cas from None."""


LEASE: Final = "lease"
"""The optional result field for an election winner's lease. `renew` and `resign` get it as {leadership.lease}."""

OLD_VERSION: Final = "old.version"
"""The placeholder for the expected version in a compare-and-set. Its value comes from an earlier `read`."""

EXTRA_REQUESTS: Final = {
    CREATE: (
        "For a register: the request for a `cas` that expects no value. Without it, that `cas` sends null as `{old}`, "
        "and the version of the missing key, by default 0, as `{old.version}`. Write `false` if the server cannot "
        "create a key conditionally. The workloads `set` and `append` then cannot run, nor can they without `cas`."
    ),
    SESSION: (
        "Opens a client session before each `acquire`, `try_acquire`, `campaign` or `claim`. Its result is `{session}` "
        "in that request, and in all later ones about the same grant."
    ),
}
"""The requests that are no methods of a facet, each with its text for the manual."""

NEVER_REFUSED: Final = ("write", "enqueue", "acknowledge")
"""The methods that return nothing and cannot be refused, so their `result` key is ignored."""

EXTRA_KEYS: Final = {
    "cas": ("observed",),
    "read": ("version",),
    "dequeue": ("receipt",),
    "poll": ("offset", "message"),
    "send": ("first_offset",),
    "status": ("states",),
}
"""The method-specific TOML keys that a request may have, such as `version` for `read`, by method name."""


class OperationTable(RequestTable, kw_only=True):
    """The request of an operation, and where its response has the result.

    A *location* is a JSON Pointer such as `/kvs/0/value`, or `header:NAME`. Append `:text`, `:base64` or `:hex` to
    decode the value. If a response has nothing there, the outcome is unknown, and the verdict lists the response.
    """

    result: str | dict[str, str] | None = None
    """The location of the result; by default the whole body.

    For an operation that only succeeds or is refused, `false` there means `no`. A grant has a location for each field:
    `{ id = "/lease", token = "/revision" }`. Without `id`, its id is the `{session}` or `{client}` that the request
    sends. `campaign` may have a field `lease`, for `{leadership.lease}`. `write`, `enqueue` and `acknowledge` ignore
    this key.
    """
    observed: str | None = None
    """For `cas`: the location of the current value in a refusal."""
    version: str | None = None
    """For `read`: the location of the version, which `cas` sends as `{old.version}`."""
    receipt: str | None = None
    """For `dequeue`: the location of the value that `acknowledge` sends as `{receipt}`."""
    offset: str | None = None
    """For `poll`: the location of the offset within each item of the result.

    Without `offset` and `message`, each item must be a pair `[offset, message]`.
    """
    message: str | None = None
    """For `poll`: the location of the message within each item."""
    first_offset: Literal[0, 1] | None = None
    """For `send`: 0 if the server's offsets begin at 0. The history then shows each offset plus 1."""
    states: dict[str, Literal["submitted", "claimed", "completed", "failed"]] | None = None
    """For the `status` of a task: maps your names of states to `submitted`, `claimed`, `completed` and `failed`."""


class HttpOperation:
    """One method's HTTP request, and the paths that extract its result from the response.

    Args:
        raw: the request's TOML table, or just its request line, such as "GET /status".
        known: the placeholders besides the method's arguments.
        where: the file and the key, for messages.

    Attributes:
        paths: the response paths other than `result`, by key.
        first_offset: the offset that the server gives to the first message of a log.
        states: maps the server's names of task states to ours.
        may_create: False for a cas whose table has `create = false`.
        renews_receipt: whether it is a renewal whose result is a new receipt.
        can_refuse: whether the description tells its refusal from its success.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(self, method: Method, raw: Any, defaults: HttpDefaults, known: Collection[str], where: str) -> None:
        settings = table({"request": raw} if isinstance(raw, str) else raw, OperationTable, where)
        known = [*_placeholders(method), "client", *known]
        self.request = RequestTemplate(settings, defaults, known, where)
        self.paths = _extra_paths(method, settings, known, where)
        self.may_create = True
        self._lists_no = settings.no is not None
        self.first_offset = 1 if settings.first_offset is None else settings.first_offset
        self.states = settings.states or {}
        self.reads_headers = HEADER in str(settings.result)
        self.renews_receipt = False
        self.can_refuse = self._lists_no or settings.result is not None
        self._parse_result(method, settings, known, where)

        # Later requests must name a grant: by the id in the response, or by the owner that this request sends.
        # Without `_fields`, `result` locates the whole grant, including its id.
        self.returns_id = self._fields is None or "id" in self._fields
        has_id = self.returns_id or {"client", SESSION} & self.request.placeholders
        if method.struct is Grant and not has_id:
            hint = 'give the location of the id, as in result = { id = "/lease" }, or send {client} as the owner'
            raise UsageError(f"{where} does not say where to find the id of the lock grant in the response", hint)

    def _parse_result(self, method: Method, settings: OperationTable, known: Collection[str], where: str) -> None:
        """Parse the key `result`, whose meaning depends on what the method returns.

        It locates a success flag if the method returns nothing, the fields of a struct, or else the whole value.
        """
        # These return only an id, so result = { id = "/x" } means the same as result = "/x".
        if method.name in ("submit", SESSION) and isinstance(settings.result, dict):
            require_keys(settings.result, ["id"], ["id"], f"{where} result")
            settings.result = settings.result["id"]

        self._fields: dict[str, ResponsePath] | None = None
        self._whole: ResponsePath | None = None
        self._success_flag: ResponsePath | None = None
        renewal = RENEWALS.get(method.facet)
        if renewal and renewal.method == method.name and settings.result and isinstance(settings.result, dict):
            # A renewal's table locates the fields of the new receipt.
            require_keys(settings.result, renewal.placeholders, (), f"{where} result")
            self._fields = {
                name: ResponsePath(text, known, f"{where} result") for name, text in settings.result.items()
            }
            self.renews_receipt = True
        elif method.returns is types.NoneType and isinstance(settings.result, str) and method.name not in NEVER_REFUSED:
            self._success_flag = ResponsePath(settings.result, known, where)
        elif method.struct is not None and not isinstance(settings.result, str):
            self._fields = _fields(method, settings.result or {}, known, where)
        elif isinstance(settings.result, dict):
            raise UsageError(f"{where} result: expected a string, got a table", 'write a JSON Pointer such as "/value"')
        elif settings.result is not None or method.returns not in (bool, types.NoneType):
            # Without `result`, the value is the whole body. A method that returns a bool or nothing needs no value.
            self._whole = ResponsePath(
                settings.result or "", known, where, is_stored=method.name in ("read", "dequeue")
            )

    def says_no(self, reply: Reply, values: Values) -> bool:
        """Return whether a response's `result` field is false, meaning that an operation such as cas was refused."""
        if self._success_flag is None:
            return False
        flag = self._success_flag.read(reply, values)

        # If the request lists its refusals under `no`, the field may hold anything, and a 0 may be just a number.
        if str(flag).lower() not in ("true", "false", "1", "0") and not self._lists_no:
            what = f"{self.request.where}: `result` must find true or false in the response, but found {excerpt(flag)}"
            raise ContractError(what, "remove `result`, and list the response to a refused operation under `no`")
        return str(flag).lower() == "false" or (str(flag) == "0" and not self._lists_no)

    def result(self, reply: Reply, values: Values) -> Any:
        """Extract the result from a successful response."""
        if self._fields is not None:
            return {name: path.read(reply, values) for name, path in self._fields.items()}
        return None if self._whole is None else self._whole.read(reply, values)

    def observed(self, reply: Reply, values: Values) -> Any:
        """Return the actual value that the response to a failed cas reports; msgspec.UNSET if it reports none."""
        path = self.paths.get("observed")
        return msgspec.UNSET if path is None else path.read(reply, values, may_lack=True)


def operations_of(
    facet: str, raw: Any, defaults: HttpDefaults, known: Collection[str], where: str, features: Features = FULL
) -> dict[str, HttpOperation]:
    """Parse a table such as [client.lock] into operations by method name. See HttpOperation for the arguments.

    Raises:
        UsageError: the description is wrong.
    """
    all_methods = methods_of(facet, has_server_ids="server_ids" in features)
    methods = {name: method for name, method in all_methods.items() if not method.is_stream}
    # A table may omit `cas`, and a method that polling can emulate. For `acquire`, that needs `try_acquire`.
    emulated = emulated_of(facet) if facet != "lock" or "try_acquire" in features else None
    required = [name for name in all_methods if name not in (emulated, "cas") and features.has_method(facet, name)]
    required_streams = set(required) - set(methods)
    if required_streams:
        raise UsageError(
            f"{where}: {facet} has a streaming operation, which cannot be described as an HTTP request",
            f"write a client program for {facet}",
        )

    if facet == "register":
        methods[CREATE] = methods["cas"]
    if has_sessions(facet):
        # The request that opens a session has the placeholders of the acquisition that follows it.
        acquisition = next(methods[name] for name in roles.CONTESTED_TAKES if name in methods)
        methods[SESSION] = acquisition._replace(name=SESSION, returns=Any)

    require_keys(raw, methods, required, where)
    if facet == "register":
        _check_cas(raw, where)
        _check_missing(raw["read"], defaults, where)

    operations = {
        name: HttpOperation(
            methods[name],
            request,
            defaults,
            [*known, *_remembered_placeholders(name, raw), *_session_placeholder(name, raw)],
            f"{where} {name}",
        )
        for name, request in raw.items()
        if not (name == CREATE and request is False)
    }
    if raw.get(CREATE) is False:
        operations["cas"].may_create = False
    return operations


def _check_cas(raw: Mapping[str, Any], where: str) -> None:
    """Check that a register's `read`, `cas` and `create` requests are consistent with each other."""
    cas_placeholders = names_in(raw.get("cas"))
    read_returns_version = bool(_remembered_placeholders("cas", raw))
    if CREATE in raw and "cas" not in raw:
        raise UsageError(f"{where} has `{CREATE}`, but no `cas` request", f"add a `cas` request, or remove `{CREATE}`")
    if OLD_VERSION in cas_placeholders and not read_returns_version:
        hint = 'give its location in the response, as in read = { request = "GET /{key}", version = "/version" }'
        raise UsageError(
            f"{where} cas sends {{{OLD_VERSION}}}, but the `read` request does not say where to find the version", hint
        )
    if read_returns_version and "cas" in raw and cas_placeholders.isdisjoint(("old", OLD_VERSION)):
        raise UsageError(f"{where} cas does not send the version that read returns", f"send it as {{{OLD_VERSION}}}")


def _check_missing(read: Any, defaults: HttpDefaults, where: str) -> None:
    """Reject a `read` that lists one response as both "key missing" and "not leader", which would fake stale reads."""
    if isinstance(read, dict):
        listed = read.get("no"), read.get("not_leader", defaults.not_leader)
        key_missing, not_leader = (responses if isinstance(responses, list) else [responses] for responses in listed)
        if both := [response for response in key_missing if response is not None and response in not_leader]:
            what = f"{where} read lists {excerpt(both[0])} under `no`, but that response means `not_leader`"
            raise UsageError(what, "list under `no` only the response for a missing key")


def _remembered_placeholders(name: str, raw: Mapping[str, Any]) -> list[str]:
    """Return the placeholders that request `name` may take from earlier responses, such as {old.version}."""
    # Each case has the request's name, and what an earlier request of the table must extract.
    match name, raw:
        case _, {"campaign": {"result": dict(fields)}} if LEASE in fields:
            return [f"leadership.{LEASE}"]
        case "cas", {"read": {"version": _}}:
            return [OLD_VERSION]
        case "acknowledge", {"dequeue": {"receipt": _}}:
            return ["value", "receipt"]
        case "acknowledge", {"dequeue": _}:
            return ["value"]
    return []


def _session_placeholder(name: str, raw: Mapping[str, Any]) -> list[str]:
    """Return the placeholder {session} if a request may use it. Requests that concern no holder have no session."""
    return [SESSION] if SESSION in raw and name not in (SESSION, "leader", "submit", "status") else []


def _extra_paths(
    method: Method, settings: OperationTable, known: Collection[str], where: str
) -> dict[str, ResponsePath]:
    """Parse a request's response paths other than `result`. Raise UsageError for a key of another method."""
    paths = {}
    for allowed_method, keys in EXTRA_KEYS.items():
        for key in (key for key in keys if getattr(settings, key) is not None):
            if allowed_method != method.name:
                raise UsageError(
                    f"{where} has the key `{key}`, which is allowed only in a `{allowed_method}` request",
                    f"remove `{key}`",
                )
            text = getattr(settings, key)
            if isinstance(text, str):  # `first_offset` and `states` are not paths
                paths[key] = ResponsePath(text, known, f"{where} {key}", is_stored=key in ("observed", "message"))

    if ("offset" in paths) != ("message" in paths):
        raise UsageError(
            f"{where} has only one of the keys `offset` and `message`, but needs both",
            'write offset = "/offset", message = "/value"',
        )
    return paths


def _fields(method: Method, paths: dict[str, str], known: Collection[str], where: str) -> dict[str, ResponsePath]:
    """Parse a `result` table into the response path of each field of the struct that the method returns.

    Fields that the call's arguments supply need no path. Nor does the id of a grant, for which the owner can stand in.
    """
    assert method.struct is not None
    fields = [
        field
        for field in msgspec.structs.fields(method.struct)
        if field.name not in FIELDS_FROM_ARGUMENTS.get(method.name, ())
    ]
    names = [field.name for field in fields]
    if method.name == "campaign":
        names.append(LEASE)

    required = [field.name for field in fields if field.required and method.struct is not Grant]
    required = [name for name in required if name != DEFAULTED_FIELDS.get(method.name)]
    require_keys(paths, names, required, f"{where} result")
    return {name: ResponsePath(text, known, f"{where} result") for name, text in paths.items()}


def _placeholders(method: Method) -> list[str]:
    """Return the names of the template placeholders, such as {key}, that are filled from a method's arguments.

    Some are derived from the arguments, for servers that count differently, such as {ttl_ms}. Task calls and `renew`
    have no argument for the TTL, but the client knows it.
    """
    names = list(method.arguments)
    for name, kind in method.arguments.items():
        if is_struct(kind):
            names += [f"{name}.{field}" for field in kind.__struct_fields__]
    if method.name == "submit":
        names += ["task.timeout_ms", "task.rank", "task.attempts_max"]
    if method.facet == "tasks" or method.name == "renew":
        names.append("ttl_s")
    if "ttl_s" in names:
        names.append("ttl_ms")
    return names
