"""Expands placeholders such as {ip} and {value:base64} in a single pass: substituted values are not expanded again."""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.described.tables import require_known

ENCODINGS: Final = ("text", "base64", "hex")
STORED: Final = frozenset({"value", "old", "new", "result"})
"""The placeholders for values that the server stores. They are JSON-encoded, to keep "1" distinct from 1."""

LISTS: Final = ("{peers:words}", "{others:words}")
"""The placeholders that expand to several command-line arguments."""

_NAME: Final = r"[A-Za-z_][\w.-]*"
_PLACEHOLDER: Final = re.compile(
    rf"\{{(?P<literal>\{{{_NAME}(?::\w+)?\}})\}}|\{{(?P<name>{_NAME})(?::(?P<encoding>\w+))?\}}"
)
"""Matches a placeholder, or the escape {{name}} for a literal {name}. Other braces, as in JSON, are ignored."""

_SHELL: Final = re.compile(r"&&|\|\|?|;|&|<|\d?>>?(&\d)?")

Values = Mapping[str, Any]


def names_in(template: Any) -> set[str]:
    """Return the placeholder names in a string, or in all strings of a list or table."""
    return {match["name"] for text in _texts(template) for match in _PLACEHOLDER.finditer(text) if match["name"]}


def has_port(name: str, template: Any) -> bool:
    """Return whether a port follows this placeholder in any string of a template, as in {db}:2379."""
    return any(re.search(rf"\{{{re.escape(name)}\}}:\d", text) for text in _texts(template))


def check(template: Any, known: Collection[str], where: str) -> None:
    """Validate the placeholders in a string, or in all strings of a list or table.

    Raises:
        UsageError: a name or an encoding is unknown.
    """
    for text in _texts(template):
        for match in _PLACEHOLDER.finditer(text):
            if match["name"]:
                require_known(match["name"], known, f"{where} has an unknown placeholder {match[0]}")
            if match["encoding"] == "words":
                hint = (
                    f"write {' or '.join(LISTS)} as a separate argument of a command; `:words` works nowhere else. "
                    "For several arguments per peer, put them into `peer`"
                )
                raise UsageError(f"{where} uses the placeholder {match[0]} where `:words` is not allowed", hint)
            if match["encoding"]:
                require_known(match["encoding"], ENCODINGS, f"{where} has an unknown encoding in {match[0]}")


def check_words(words: Sequence[str], known: Collection[str], where: str) -> None:
    """Validate the placeholders in a command's arguments. Raises the same errors as `check`.

    The placeholders in LISTS are allowed as whole arguments, but not as the program.
    """
    check([words[0], *(word for word in words[1:] if word not in LISTS)], known, where)


def fill(text: str, values: Values, escape: Callable[[str], str] = str) -> str:
    """Return a string with its placeholders replaced. `escape` is applied to each value."""
    return _PLACEHOLDER.sub(
        lambda match: match["literal"] or escape(_as_text(match["name"], match["encoding"], values)), text
    )


def fill_json(template: Any, values: Values) -> Any:
    """Return JSON with its placeholders replaced. A string that is just one placeholder gets the value's own type."""
    if isinstance(template, dict):
        return {fill(key, values): fill_json(item, values) for key, item in template.items()}
    if isinstance(template, list):
        return [fill_json(item, values) for item in template]
    if not isinstance(template, str):
        return template
    whole = _PLACEHOLDER.fullmatch(template)
    if whole and whole["name"] and not whole["encoding"]:
        return values[whole["name"]]
    return fill(template, values)


def fill_words(words: Sequence[str], values: Values) -> list[str]:
    """Return a command line. A word such as --bug={bug} is left out if all of its placeholders are empty."""
    argv: list[str] = []
    for word in words:
        names = names_in(word)
        if not names or any(values[name] != "" for name in names):
            argv += fill_word(word, values)
    return argv


def fill_word(word: str, values: Values) -> Sequence[str]:
    """Expand one argument of a command. Only the placeholders in LISTS expand to several arguments."""
    # The value of "{peers:words}" is stored under "peers:words".
    return values[word[1:-1]] if word in LISTS else [fill(word, values)]


def words_of(command: str | list[str], where: str, env_hint: str = "set variables with the key env") -> list[str]:
    """Split a command into words as a shell would, before any value is put in. No shell runs it.

    Raises:
        UsageError: it is empty, has an open quote, or needs a shell.
    """
    try:
        words = shlex.split(command.replace("\\\n", " ")) if isinstance(command, str) else command
    except ValueError as error:
        raise UsageError(
            f"{where}: cannot split the command into arguments: {str(error).lower()}",
            "close the quote, or write the command as a list of strings",
        ) from None

    if not words or not words[0]:
        raise UsageError(f"{where} is empty", "give a program and its arguments")
    if any("\0" in word for word in words):
        raise UsageError(f"{where} has a NUL character", "remove it")

    operators = [word for word in words if _SHELL.fullmatch(word)]
    # In a list, the user has split the words, so one such as ";" is meant as an argument.
    if isinstance(command, str) and operators:
        raise UsageError(
            f"{where} uses the shell operator {operators[0]}, but commands are not run by a shell",
            "put the commands into a script",
        )

    begins_with_assignment = re.match(r"\w+=", words[0])
    if begins_with_assignment:
        raise UsageError(f"{where} begins with {words[0]}, but commands are not run by a shell", env_hint)
    return words


def _as_text(name: str, encoding: str | None, values: Values) -> str:
    """Return the text that replaces a placeholder: a plain string or else JSON, in the requested encoding."""
    value = values[name]
    text = value if isinstance(value, str) and name not in STORED else msgspec.json.encode(value).decode()
    if encoding == "hex":
        return text.encode().hex()
    return base64.b64encode(text.encode()).decode() if encoding == "base64" else text


def _texts(template: Any) -> list[str]:
    """Return all strings in a nested TOML value, including the keys of its tables."""
    if isinstance(template, dict):
        template = [*template, *template.values()]
    if isinstance(template, list | tuple):
        return [text for item in template for text in _texts(item)]
    return [template] if isinstance(template, str) else []
