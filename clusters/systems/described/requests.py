"""The HTTP requests of a system's TOML file: builds them, classifies their responses, and extracts values.

The outcome "no" is a refusal, such as for a missing key, and "fail" is an error without any effect. A reply
`may_be_cut` if only the end of the connection marked the end of its body, because a crash of the server looks the same.
A body that is valid JSON is taken to be complete.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

import msgspec

from kingslayer.api.errors import Indefinite, UsageError, unreadable
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.exchanges import excerpt, record_exchange
from kingslayer.clusters.systems.described.ports import PATTERN, GivenPort, Port
from kingslayer.clusters.systems.described.templates import ENCODINGS, Values, fill, fill_json
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply

OUTCOMES: Final = ("not_leader", "no", "fail", "ok")
SUCCESS_STATUSES: Final = (200, 201, 204)
"""The HTTP statuses that mean success by default. 202 is excluded, because it only promises later processing."""

HEADER: Final = "header:"
LINE: Final = re.compile(
    rf"([A-Z]+) +(?::({PATTERN}))?"
    r"(/\S*|\{(?:grant\.|claim\.|leadership\.|lease|session|receipt)\w*\}\S*)"
)
"""Matches a request line such as "GET :7000/keys". The path may begin with a URL that the server returned."""
_ORIGIN: Final = re.compile(r"^(?:(?:https?:)?//[^/?]*)?/?")
_ANSWER: Final = re.compile(r"([1-5]\d\d)(?: (.+))?", re.DOTALL)
_NUMBER: Final = re.compile(rb"(?:(?<!\w)-)?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?")
"""The dash in "ERR-7" is no sign."""
_STATUS: Final = "status"
_ANSWER_HINT: Final = (
    'give a status such as 404, a status and a part of the body such as "200 false", '
    'or a status and a field such as { status = 200, "/code" = 1 }'
)
_HEADER_NAME: Final = re.compile(r"[\w-]+", re.ASCII)
_escaped: Final = partial(quote, safe="")

Answer = int | str | dict[str, Any]
"""A response pattern, such as 404, "200 false" or { status = 200, "/code" = 1 }."""
Answers = Answer | list[Answer] | None


class HttpDefaults(msgspec.Struct, kw_only=True):
    """The keys that [client] sets for all requests, and that a request can set for itself."""

    port: GivenPort | None = None
    """The port of a request that names none. If each node has its own, write `"700{index}"` or `[7001, 7002, 7003]`."""
    headers: dict[str, str] = {}
    """HTTP headers."""
    ok: Answers = None
    """The responses that mean that the operation happened. By default 200, 201 and 204."""
    fail: Answers = None
    """The responses that mean that it did not happen, and never will. A wrong entry here can cause false anomalies."""
    not_leader: Answers = None
    """As `fail`, and clients then look for the leader."""
    redirect: str | None = None
    """Where a `not_leader` response names the leader. By default `header:Location`."""


class RequestTable(HttpDefaults, kw_only=True):
    """One HTTP request, and what its responses mean.

    An entry of `ok`, `no`, `fail` or `not_leader` is an HTTP status, or a status and a text that the body must contain:
    `no = [404, "200 false"]`. A text never matches a part of a number, so `"200 code 1"` does not match `code 101`.

    An entry can also compare fields of a JSON body: `no = { status = 200, "/error/code" = 1 }`. Each other key than
    `status` is a location as in `result`, and each field must have its value. A list allows several values, as in
    `"/error/code" = [1, 3]`. The number 1 equals neither `"1"` nor `true`.

    A response that is not listed leaves the outcome unknown. If several entries match, one with a text or a field beats
    a bare status, and then one of the request beats one of `[client]`. Any remaining tie goes to the first of
    `not_leader`, `no`, `fail` and `ok`. So if only a success has a field, write `ok = "200 succeeded"` and `no = 200`.
    """

    request: str
    """The method, an optional port and the path: `"GET :7000/keys/{key}"`.

    If the server names a grant, a claim or a session by a URL, begin the path with that placeholder:
    `"DELETE {grant.id}"`. The request still goes to the client's own node.
    """
    json: Any = None
    """The body, as any value that is sent as JSON. A request has at most one of `json`, `form` and `body`."""
    form: dict[str, str] | None = None
    """The body, as the fields of a form."""
    body: str | None = None
    """The body, as text."""
    no: Answers = None
    """The responses that refuse: the key does not exist, the `cas` found another value, the lock is taken, the lease
    has expired, or the queue is empty.
    """


class _Field(NamedTuple):
    """A location in a response, and the values of which it must have one."""

    path: ResponsePath
    values: Sequence[Any]

    def is_in(self, reply: Reply) -> bool:
        found = self.path.read(reply, {}, may_lack=True)
        # In Python, True equals 1.
        return any(found == value and isinstance(found, bool) == isinstance(value, bool) for value in self.values)


class _Rule(NamedTuple):
    """A response has this outcome if it has this status, this text in its body, and these fields."""

    outcome: str
    status: int
    text: bytes = b""
    fields: Sequence[_Field] = ()

    @property
    def is_bare_status(self) -> bool:
        return not (self.text or self.fields)

    def fits_content(self, reply: Reply) -> bool:
        has_text = not self.text or _contains(reply, self.text)
        return has_text and all(field.is_in(reply) for field in self.fields)


class RequestTemplate:
    """A validated HTTP request template.

    Args:
        known: the allowed placeholders.
        where: the file and the key, for messages.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(self, table: RequestTable, defaults: HttpDefaults, known: Collection[str], where: str) -> None:
        self.where = where
        self._table = table
        line = LINE.fullmatch(table.request.strip())
        if not line:
            raise UsageError(
                f"{where}: {table.request!r} is not a valid request", 'write it like "GET :7000/keys/{key}"'
            )

        # The groups of LINE are the verb, the optional port, and the path.
        self._verb = line[1]
        self._path = line[3]
        port = line[2] or table.port or defaults.port
        if not port:
            hint = f'write "{self._verb} :7000{self._path}", or set port in [client]'
            raise UsageError(f"{where} needs a port between 1 and 65535", hint)

        self.port = Port(port, where)
        if sum(body is not None for body in (table.json, table.form, table.body)) > 1:
            raise UsageError(f"{where} has more than one of the keys `json`, `form` and `body`", "keep one of them")

        self._headers = _headers(table, defaults, where)
        self._rules = _rules(table, defaults, where)
        self._redirect = ResponsePath(
            table.redirect or defaults.redirect or f"{HEADER}Location", known, f"{where} redirect"
        )
        texts = [self._path, table.json, table.form, table.body, list(self._headers.values())]
        templates.check(texts, known, where)
        self.placeholders = templates.names_in(texts)

    async def send(self, connection: HttpConnection, values: Values) -> tuple[str, Reply]:
        """Send the request without retrying, and return (outcome, response). The outcome is in OUTCOMES, or "info".

        Raises:
            OpError: there is no reply.
        """
        # `_filled_path` escapes the values. `quote` escapes the template's own text, except for URL syntax.
        path = quote(self._filled_path(values), safe="%/?&=:;,@+$!*'()[]")
        headers = "".join(f"{name}: {fill(text, values, _one_line)}\r\n" for name, text in self._headers.items())
        body = self._body(values)

        record_exchange("request", self._verb, path, body)
        reply = await connection.request(self._verb, path, body, headers=headers)
        record_exchange("answer", reply.status, reply.body)
        return self._outcome_of(reply), reply

    def _outcome_of(self, reply: Reply) -> str:
        """Return the outcome of the first rule that matches a response; "info" (unknown) if none certainly does."""
        for rule in self._rules:
            if rule.status == reply.status:
                if rule.fits_content(reply):
                    return rule.outcome
                if reply.may_be_cut and not _is_json(reply.body):
                    break  # the text or the field may have been in the part that did not come
        return "info"

    def leader(self, reply: Reply, values: Values) -> str | None:
        """Return the leader that a `not_leader` response redirects to, if any."""
        named = self._redirect.read(reply, values, may_lack=True)
        return named if isinstance(named, str) else None

    def _filled_path(self, values: Values) -> str:
        """Fill in the request path.

        If it starts with a server-supplied URL, strip the host to stay on the same node.
        """
        if self._path.startswith("/"):
            return fill(self._path, values, _escaped)
        url_placeholder, brace, rest = self._path.partition("}")
        server_url = fill(url_placeholder + brace, values)
        return _ORIGIN.sub("/", server_url) + fill(rest, values, _escaped)

    def _body(self, values: Values) -> bytes:
        """Return the request's body, from whichever of the keys `json`, `form` and `body` it has."""
        table = self._table
        if table.json is not None:
            return msgspec.json.encode(fill_json(table.json, values))
        if table.form is not None:
            return urlencode({fill(name, values): fill(text, values) for name, text in table.form.items()}).encode()
        return fill(table.body or "", values).encode()


class ResponsePath:
    """The location of a value in a response: a JSON Pointer, "header:NAME", or "" for the whole body.

    Args:
        text: the path, optionally followed by an encoding such as ":base64".
        known: the allowed placeholders.
        where: the file and the key, for messages.
        is_stored: the value is one that a client wrote, so it is decoded as JSON if it arrives as text.

    Raises:
        UsageError: the path is not valid.
    """

    def __init__(self, text: str, known: Collection[str], where: str, *, is_stored: bool = False) -> None:
        self._where = where
        self._is_stored = is_stored
        path, colon, encoding = text.rpartition(":")
        has_encoding = bool(colon) and encoding in ENCODINGS
        self._path = path if has_encoding else text
        self._encoding = encoding if has_encoding else ""
        if self._path and not self._path.startswith(("/", HEADER)):
            hint = f'write a JSON Pointer such as "/{self._path.replace(".", "/")}", or "{HEADER}NAME"'
            raise UsageError(f"{where}: {text!r} is not a valid location in a response", hint)
        templates.check(self._path, known, where)
        # A JSON Pointer writes "/" as ~1, and "~" as ~0 (RFC 6901).
        self._steps = [step.replace("~1", "/").replace("~0", "~") for step in self._path.split("/")[1:]]

    def read(self, reply: Reply, values: Values, *, may_lack: bool = False) -> Any:
        """Extract the value from a response. With `may_lack`, return msgspec.UNSET if it is missing.

        Raises:
            Indefinite: the reply seems to be cut off, or does not fit the description.
        """
        try:
            return self._decoded(self._find(reply, values))
        except (LookupError, TypeError, ValueError, RecursionError):
            if may_lack:
                return msgspec.UNSET
            if reply.may_be_cut and not _is_json(reply.body):
                raise Indefinite(f"no complete reply: {reply_summary(reply)}") from None
            what = f"{self._where}: cannot read {self._path or 'the body'} from the response {reply_summary(reply)}"
            raise unreadable(what) from None

    def read_item(self, item: Any, values: Values) -> Any:
        """Extract the value from one item of a list. It raises the same errors as `read`."""
        try:
            return self._decoded(self._walk(item, values))
        except (LookupError, TypeError, ValueError, RecursionError):
            raise unreadable(f"{self._where}: cannot read {self._path} from the list item {excerpt(item)}") from None

    def _find(self, reply: Reply, values: Values) -> Any:
        """Return the header, the whole body or the JSON field that the path names, still encoded."""
        if self._path.startswith(HEADER):
            return reply.headers[self._path.removeprefix(HEADER).strip().lower()]
        if not self._path:
            if reply.may_be_cut and not reply.body:
                raise ValueError("the body is empty, but the response may have been truncated")
            # `_decoded` parses a stored or encoded value, so it must stay text here.
            is_text = self._is_stored or self._encoding or not _is_json(reply.body)
            return reply.body.decode().strip() if is_text else msgspec.json.decode(reply.body)
        return self._walk(msgspec.json.decode(reply.body), values)

    def _walk(self, value: Any, values: Values) -> Any:
        """Follow the JSON Pointer into a value. Its field names may contain placeholders, such as {key}."""
        for step in self._steps:
            if isinstance(value, str):
                raise TypeError("a string has no fields")
            value = value[int(step) if isinstance(value, list) else fill(step, values)]
        return value

    def _decoded(self, value: Any) -> Any:
        """Undo the path's encoding. A value that a client stored as text was JSON, so it is parsed too."""
        is_plain_json = self._path.startswith("/") and not self._encoding
        if value is None or is_plain_json:
            return value
        if self._encoding == "base64":
            value = base64.b64decode(value, validate=True).decode()
        elif self._encoding == "hex":
            value = bytes.fromhex(value).decode()
        return msgspec.json.decode(value or "null") if self._is_stored else value


Place = ResponsePath  # the released name


def reply_summary(reply: Reply) -> str:
    """Format a response's status and body as one short line."""
    return f"{reply.status} {excerpt(reply.body)}".strip()


def _headers(table: RequestTable, defaults: HttpDefaults, where: str) -> Mapping[str, str]:
    """Validate and return a request's header templates: the defaults, its own, and the type of its body."""
    headers = {name.title(): text for name, text in (defaults.headers | table.headers).items()}
    for name, text in headers.items():
        if not _HEADER_NAME.fullmatch(name) or text != _one_line(text):
            raise UsageError(
                f"{where}: the header {name!r} has an invalid name or value",
                "use a valid HTTP header name, and a value without line breaks",
            )
        if name in ("Host", "Content-Length", "Transfer-Encoding"):
            raise UsageError(f"{where}: kingslayer sets the header {name} itself", f"remove {name} from `headers`")

    if table.json is not None:
        headers.setdefault("Content-Type", "application/json")
    if table.form is not None:
        headers.setdefault("Content-Type", "application/x-www-form-urlencoded")
    return headers


def _rules(table: RequestTable, defaults: HttpDefaults, where: str) -> list[_Rule]:
    """Return the rules that map an HTTP response to an outcome, in the order in which they are tried.

    Rules that match the body come first, and a request's own rules come before the defaults.
    """
    own = _listed_rules(table, where)
    shared = _listed_rules(defaults, where)
    # A request's own `ok` replaces that of [client]. The lists of the other outcomes add up.
    if table.ok is not None:
        shared = [rule for rule in shared if rule.outcome != "ok"]
    lists_successes = table.ok is not None or defaults.ok is not None
    default_successes = [] if lists_successes else [_Rule("ok", status) for status in SUCCESS_STATUSES]
    return sorted([*own, *shared, *default_successes], key=lambda rule: rule.is_bare_status)


def _listed_rules(table: HttpDefaults, where: str) -> list[_Rule]:
    """Parse the responses that a table lists under `ok`, `no`, `fail` and `not_leader`. Each may have one outcome."""
    rules = []
    outcomes: dict[str, str] = {}
    for outcome in OUTCOMES:
        patterns = getattr(table, outcome, None)
        if patterns is None:
            continue
        for answer in patterns if isinstance(patterns, list) else [patterns]:
            rules.append(_parsed_rule(answer, outcome, where))
            spelling = str(sorted(answer.items()) if isinstance(answer, dict) else answer)
            earlier_outcome = outcomes.setdefault(spelling, outcome)
            if earlier_outcome != outcome:
                raise UsageError(
                    f"{where}: the response {answer!r} is listed under both `{earlier_outcome}` and `{outcome}`",
                    "remove it from one of the two lists",
                )
    return rules


def _parsed_rule(answer: Answer, outcome: str, where: str) -> _Rule:
    """Parse one entry of `ok`, `no`, `fail` or `not_leader`."""
    mistake = UsageError(f"{where}: {answer!r} under `{outcome}` does not describe an HTTP response", _ANSWER_HINT)
    entry = answer if isinstance(answer, dict) else {_STATUS: answer}
    match = _ANSWER.fullmatch(str(entry.get(_STATUS)))
    if not match:
        raise mistake

    fields = []
    for location, expected in entry.items():
        if location == _STATUS:
            continue
        values = expected if isinstance(expected, list) else [expected]
        if not values or not all(isinstance(value, str | int | float) for value in values):
            raise mistake
        if location.startswith(HEADER):  # a header is always text
            values = [str(value).lower() if isinstance(value, bool) else str(value) for value in values]
        fields.append(_Field(ResponsePath(location, (), f"{where} {outcome}"), values))

    status, text = match.groups(default="")
    return _Rule(outcome, int(status), text.encode(), fields)


def _contains(reply: Reply, text: bytes) -> bool:
    """Return whether a body has a text at a place where the text neither begins nor ends inside a number."""
    body = reply.body
    if text not in body:
        return False

    inside_numbers = {at for number in _NUMBER.finditer(body) for at in range(number.start() + 1, number.end())}
    is_cut_json = reply.may_be_cut and body.startswith((b"{", b"[")) and not _is_json(body)
    if is_cut_json and body[-1:].isdigit():
        inside_numbers.add(len(body))

    begins = (place.start() for place in re.finditer(b"(?=%s)" % re.escape(text), body))
    return any(inside_numbers.isdisjoint((begin, begin + len(text))) for begin in begins)


def _one_line(text: str) -> str:
    """Percent-encode line breaks and NUL, so that a value cannot end its header line."""
    return re.sub(r"[\r\n\0]", lambda match: _escaped(match[0]), text)


def _is_json(body: bytes) -> bool:
    try:
        msgspec.json.decode(body)
    except (ValueError, RecursionError):
        return False
    return True
