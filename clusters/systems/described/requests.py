"""The HTTP requests of a system's TOML file: builds them, classifies their responses, and extracts values."""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

import msgspec

from kingslayer.api.errors import Indefinite, UsageError, unreadable
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.exchanges import shown, tell
from kingslayer.clusters.systems.described.ports import PATTERN, GivenPort, Port
from kingslayer.clusters.systems.described.templates import ENCODINGS, Values, fill, fill_json
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply

OUTCOMES: Final = ("not_leader", "no", "fail", "ok")
HAPPENED: Final = (200, 201, 204)
"""The HTTP statuses that mean success by default. 202 is excluded, because it only promises later processing."""

HEADER: Final = "header:"
LINE: Final = re.compile(
    rf"([A-Z]+) +(?::({PATTERN}))?"
    r"(/\S*|\{(?:grant\.|claim\.|leadership\.|lease|session|receipt)\w*\}\S*)"
)
"""Matches a request line such as "GET :7000/keys". The path may begin with a URL that the server returned."""
_ORIGIN: Final = re.compile(r"^(?:(?:https?:)?//[^/?]*)?/?")
_ANSWER: Final = re.compile(r"([1-5]\d\d)(?: (.+))?", re.DOTALL)
_HEADER_NAME: Final = re.compile(r"[\w-]+", re.ASCII)
_escaped: Final = partial(quote, safe="")

Answers = int | str | list[int | str] | None
"""Response patterns: a status code, optionally with a substring of the body, such as 404 or "200 false"."""


class HttpDefaults(msgspec.Struct, kw_only=True):
    """The keys that [client] sets for all requests, and that a request can set for itself."""

    port: GivenPort | None = None
    headers: dict[str, str] = {}
    ok: Answers = None
    fail: Answers = None
    not_leader: Answers = None
    redirect: str | None = None


class RequestTable(HttpDefaults, kw_only=True):
    """The TOML table that defines one HTTP request; see docs/reference-description.md."""

    request: str
    json: Any = None
    form: dict[str, str] | None = None
    body: str | None = None
    no: Answers = None


class _Rule(NamedTuple):
    status: int
    text: bytes
    outcome: str


class Request:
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
        if not (line := LINE.fullmatch(table.request.strip())):
            raise UsageError(
                f"{where}: {table.request!r} is not a valid request", 'write it like "GET :7000/keys/{key}"'
            )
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
        path = quote(self._filled_path(values), safe="%/?&=:;,@+$!*'()[]")
        headers = "".join(f"{name}: {fill(text, values, _one_line)}\r\n" for name, text in self._headers.items())
        tell("request", self._verb, path, body := self._body(values))
        reply = await connection.request(self._verb, path, body, headers=headers)
        tell("answer", reply.status, reply.body)
        for rule in self._rules:
            if rule.status == reply.status:
                if rule.text in reply.body:
                    return rule.outcome, reply
                if reply.may_be_cut and not _is_json(reply.body):
                    break  # the text may have been in the part that did not come
        return "info", reply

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
        link, brace, rest = self._path.partition("}")
        return _ORIGIN.sub("/", fill(link + brace, values)) + fill(rest, values, _escaped)

    def _body(self, values: Values) -> bytes:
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
        self._path, self._encoding = (path, encoding) if colon and encoding in ENCODINGS else (text, "")
        if self._path and not self._path.startswith(("/", HEADER)):
            hint = f'write a JSON Pointer such as "/{self._path.replace(".", "/")}", or "{HEADER}NAME"'
            raise UsageError(f"{where}: {text!r} is not a valid location in a response", hint)
        templates.check(self._path, known, where)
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
                raise Indefinite(f"no complete reply: {told(reply)}") from None
            what = f"{self._where}: cannot read {self._path or 'the body'} from the response {told(reply)}"
            raise unreadable(what) from None

    def read_item(self, item: Any, values: Values) -> Any:
        """Extract the value from one item of a list. It raises the same errors as `read`."""
        try:
            return self._decoded(self._walk(item, values))
        except (LookupError, TypeError, ValueError, RecursionError):
            raise unreadable(f"{self._where}: cannot read {self._path} from the list item {shown(item)}") from None

    def _find(self, reply: Reply, values: Values) -> Any:
        if self._path.startswith(HEADER):
            return reply.headers[self._path.removeprefix(HEADER).strip().lower()]
        if not self._path:
            if reply.may_be_cut and not reply.body:
                raise ValueError("the body is empty, but the response may have been truncated")
            is_text = self._is_stored or self._encoding or not _is_json(reply.body)
            return reply.body.decode().strip() if is_text else msgspec.json.decode(reply.body)
        return self._walk(msgspec.json.decode(reply.body), values)

    def _walk(self, found: Any, values: Values) -> Any:
        for step in self._steps:
            if isinstance(found, str):
                raise TypeError("a string has no fields")
            found = found[int(step) if isinstance(found, list) else fill(step, values)]
        return found

    def _decoded(self, found: Any) -> Any:
        is_plain_json = self._path.startswith("/") and not self._encoding
        if found is None or is_plain_json:
            return found
        if self._encoding == "base64":
            found = base64.b64decode(found, validate=True).decode()
        elif self._encoding == "hex":
            found = bytes.fromhex(found).decode()
        return msgspec.json.decode(found or "null") if self._is_stored else found


Place = ResponsePath  # the released name


def told(reply: Reply) -> str:
    """Format a response's status and body as one short line."""
    return f"{reply.status} {shown(reply.body)}".strip()


def _headers(table: RequestTable, defaults: HttpDefaults, where: str) -> Mapping[str, str]:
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
    own = _listed(table, where)
    shared = _listed(defaults, where)
    if table.ok is not None:
        shared = [rule for rule in shared if rule.outcome != "ok"]
    usual = [_Rule(status, b"", "ok") for status in HAPPENED if table.ok is None and defaults.ok is None]
    return sorted([*own, *shared, *usual], key=lambda rule: not rule.text)


def _listed(table: HttpDefaults, where: str) -> list[_Rule]:
    rules: dict[tuple[int, bytes], str] = {}
    for outcome in OUTCOMES:
        if (given := getattr(table, outcome, None)) is None:
            continue
        for answer in given if isinstance(given, list) else [given]:
            if not (found := _ANSWER.fullmatch(str(answer))):
                hint = 'give a status such as 404, or a status and a part of the body such as "200 false"'
                raise UsageError(f"{where}: {answer!r} under `{outcome}` does not describe an HTTP response", hint)
            if (other := rules.setdefault((int(found[1]), (found[2] or "").encode()), outcome)) != outcome:
                raise UsageError(
                    f"{where}: the response {answer!r} is listed under both `{other}` and `{outcome}`",
                    "remove it from one of the two lists",
                )
    return [_Rule(*answer, outcome) for answer, outcome in rules.items()]


def _one_line(text: str) -> str:
    return re.sub(r"[\r\n\0]", lambda found: _escaped(found[0]), text)


def _is_json(body: bytes) -> bool:
    try:
        msgspec.json.decode(body)
    except (ValueError, RecursionError):
        return False
    return True
