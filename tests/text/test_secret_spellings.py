"""A secret is masked however an encoder spells it."""

import base64
import html
import json
import shlex
from urllib.parse import quote, quote_plus

import pytest

from kingslayer.text import secrets

SECRET = "made/up+word& ~~~???'é😀\\\"0123456789"
DATA = SECRET.encode()
JSON = json.dumps(SECRET)[1:-1]


@pytest.fixture(autouse=True)
def secret(monkeypatch):
    monkeypatch.setattr(secrets, "_spellings", [])
    secrets.keep_secret(SECRET)


@pytest.mark.parametrize(
    "spelling",
    [
        quote(SECRET),
        quote(SECRET, safe="&+").lower(),
        quote_plus(quote_plus(SECRET)),
        "".join(f"%{byte:02X}" for byte in DATA),
        JSON.replace("&", "\\u0026"),
        JSON.replace("/", "\\/"),
        JSON.replace("+", "\\u002B"),
        json.dumps(JSON)[1:-1],
        html.escape(SECRET),
        html.escape(SECRET).replace("&#x27;", "&#039;"),
        html.escape(SECRET).replace("&#x27;", "&apos;"),
        html.escape(SECRET).replace("/", "&#x2F;").replace("+", "&#x2b;"),
        html.escape(SECRET).replace("é", "&eacute;"),
        shlex.quote(SECRET)[1:-1],
        repr(DATA)[2:-1],
        DATA.hex().upper(),
        DATA.hex(" "),
        base64.b64encode(DATA).decode(),
    ],
)
def test_each_spelling_is_masked_also_after_a_cut(spelling):
    size = len(spelling.encode())
    assert secrets.masked(f"<{spelling}>") == f"<{'*' * len(spelling)}>"
    assert secrets.masked_bytes(spelling.encode()) == b"*" * size
    assert secrets.margin_bytes() >= size
    assert secrets.masked_tail(f"{spelling[5:]}>") == f"{'*' * len(spelling[5:])}>"


@pytest.mark.parametrize("user", [b"me:", b"app:", b"user:"])
@pytest.mark.parametrize(
    "encode",
    [
        base64.b64encode,
        base64.urlsafe_b64encode,
        base64.encodebytes,
        lambda data: quote_plus(base64.b64encode(data)).encode(),
    ],
)
def test_base64_is_masked_inside_other_data(user, encode):
    """The three users give the three alignments."""
    masked = secrets.masked_bytes(encode(b"x" * 30 + user + DATA + b"@host"))
    assert b"*" * (len(DATA) * 4 // 3 - 1) in masked


def test_the_basic_header_of_an_oauth_client_is_masked():
    """RFC 6749 encodes the secret for a form first."""
    data = quote_plus(SECRET).encode()
    assert b"*" * (len(data) * 4 // 3 - 1) in secrets.masked_bytes(base64.b64encode(b"app:" + data))


def test_a_similar_value_is_not_masked():
    for text in (SECRET.upper(), quote(SECRET[:-1]), DATA[1:].hex()):
        assert secrets.masked(text) == text
