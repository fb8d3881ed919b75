"""Quotes text from outside, so that it stays text in a command, a path, Python code, TOML or a chat message.

Names, versions, options and values come from users and from the systems under test. Each result has only visible
characters, so `printable.visible` leaves it unchanged.
"""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterable, Mapping
from typing import Any, Final

from kingslayer.text.printable import visible

_NAME_BYTES_MAX: Final = 200  # file systems allow 255, and the store adds to a name
_NOT_IN_NAME: Final = re.compile(r"[^\w.+=,-]|^[.-]")
_IN_CHAT: Final = str.maketrans({"@": "\uff20", "<": "\u2039", ">": "\u203a", "`": "'", "\n": " ", "\t": " "})


def command_line(words: Iterable[object]) -> str:
    r"""Return a command for people to paste into a shell. The program receives exactly these words.

    A word with invisible characters is written as $'…\xc2\xa0…', which bash and zsh read, but `shlex.split` does not.
    So start a program from the words, and never from this text.
    """
    return " ".join(_shell_word(str(word)) for word in words)


def _shell_word(word: str) -> str:
    if word.isprintable():
        return shlex.quote(word)
    plain = (char if char.isprintable() and char not in "'\\!" else _as_bytes(char) for char in word)
    return f"$'{''.join(plain)}'"


def _as_bytes(char: str) -> str:
    """Return a hexadecimal escape for each UTF-8 byte of a character."""
    is_undecoded_byte = "\udc80" <= char <= "\udcff"  # how sys.argv holds a byte that is not UTF-8
    errors = "surrogateescape" if is_undecoded_byte else "surrogatepass"
    return "".join(f"\\x{byte:02x}" for byte in char.encode(errors=errors))


def file_name(text: str) -> str:
    """Return one part of a path: not hidden, not like an option, and not too long.

    An ordinary name such as etcd-3.5.1-register stays as it is. Any other gets a digest, so that names stay different.
    """
    name = _NOT_IN_NAME.sub("_", text).encode()[:_NAME_BYTES_MAX].decode(errors="ignore")
    if name and name == text:
        return name
    import hashlib  # it loads OpenSSL, which most commands do not need

    return f"{name or '_'}-{hashlib.sha256(text.encode(errors='surrogatepass')).hexdigest()[:8]}"


def python_literal(value: Any) -> str:
    """Return Python code for a value of JSON or TOML, with the double quotes that formatters prefer.

    Raises:
        TypeError: the value has no literal.
    """
    if isinstance(value, str):
        return _in_quotes(value)
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{python_literal(key)}: {python_literal(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list | tuple):
        items = ", ".join(map(python_literal, value))
        if isinstance(value, list):
            return f"[{items}]"
        return f"({items},)" if len(value) == 1 else f"({items})"
    if isinstance(value, float) and not math.isfinite(value):
        return f'float("{value}")'
    if value is None or isinstance(value, int | float):
        return repr(value)
    raise TypeError(f"a value of type {type(value).__name__} cannot be written as a Python literal")


def toml_string(text: str) -> str:
    """Return a string of TOML. TOML has no surrogates, so each becomes a question mark."""
    return _in_quotes(text.encode(errors="replace").decode())


def _in_quotes(text: str) -> str:
    """Return a string with the escapes that Python and TOML have in common."""
    return '"' + "".join(map(_escaped, text)) + '"'


def _escaped(char: str) -> str:
    if char.isprintable():
        return f"\\{char}" if char in '"\\' else char
    return f"\\u{ord(char):04x}" if char <= "\uffff" else f"\\U{ord(char):08x}"


def chat_line(text: str) -> str:
    """Return one line for Slack, Discord or Teams. It notifies nobody, and hides no link behind other words."""
    return visible(text).translate(_IN_CHAT).replace("](", "] (")
