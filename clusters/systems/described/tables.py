"""Converts the tables of a system's TOML file to structs, with errors that name the file and the key."""

from __future__ import annotations

import re
from collections.abc import Collection
from difflib import get_close_matches
from typing import Annotated, Any, TypeVar

import msgspec

from kingslayer.api.errors import UsageError

T = TypeVar("T", bound=msgspec.Struct)

PAGE = "`kingslayer docs description`"
NAME = r"\A\w[\w.-]{0,39}\Z"
VERSION = r"\A\w[\w.+-]{0,39}\Z"
_PATTERN_WORDS = {
    NAME: "of at most 40 letters, digits and the signs _ . -, which begins with a letter or a digit",
    VERSION: "of at most 40 letters, digits and the signs _ . + -, which begins with a letter or a digit",
}
_TOML_WORDS = {"str": "a string", "int": "an integer", "bool": "true or false", "object": "a table", "array": "a list"}


def shape(name: str) -> msgspec.Meta:
    """Return the annotation of a value that is validated later. `name` is its definition in the JSON Schema."""
    return msgspec.Meta(extra_json_schema={"$ref": f"#/definitions/{name}"})


Step = Annotated[Any, shape("step")]
"""A port, a request or a command, which steps.py validates."""


def table(raw: Any, kind: type[T], where: str, page: str = PAGE) -> T:
    """Validate a parsed TOML table, and convert it to the struct type `kind`.

    Args:
        raw: the table as tomllib parsed it.
        kind: the struct. Its fields are the keys that the table may have.
        where: the file and the table, for messages.
        page: the manual page that error hints refer to.

    Raises:
        UsageError: a key is unknown or missing, or a value has a wrong type.
    """
    fields = msgspec.structs.fields(kind)
    keys = [field.name for field in fields]
    require_keys(raw, keys, [field.name for field in fields if field.required], where, page)
    try:
        return msgspec.convert(raw, kind)
    except msgspec.ValidationError as error:
        # msgspec says "Expected `int | null`, got `str` - at `$.port`". Reword that for TOML, which has no null.
        what, _, key = str(error).replace(" | null", "").partition(" - at `$.")
        what = re.sub(r"`([^`]*)`", lambda types: _in_words(types[1]), what[0].lower() + what[1:])
        for pattern, words in _PATTERN_WORDS.items():
            what = what.replace(f"matching regex {pattern!r}", words)
        raise UsageError(f"{where} {key.rstrip('`')}: {what}", f"see {page}") from None


def require_keys(raw: Any, known: Collection[str], required: Collection[str], where: str, page: str = PAGE) -> None:
    """Check that `raw` is a table with all required keys and no unknown ones.

    Raises:
        UsageError: `raw` is not a table, or a key is missing or unknown.
    """
    if not isinstance(raw, dict):
        raise UsageError(f"{where} is not a table", f"write a table with the keys {', '.join(known)}")
    for key in raw:
        require_known(key, known, f"{where} has an unknown key {key!r}")
    if missing := [key for key in required if key not in raw]:
        raise UsageError(
            f"{where} lacks required keys: {', '.join(missing)}",
            f"add them: see {page}",
        )


def require_known(word: str, known: Collection[str], message: str) -> None:
    """Check that a word is one of the known ones.

    Raises:
        UsageError: the word is unknown. The hint suggests the closest match.
    """
    if word not in known:
        matches = get_close_matches(word, known, n=1)
        guess = f"did you mean {matches[0]}? Or " if matches else ""
        raise UsageError(message, f"{guess}choose one of {', '.join(known)}")


def _in_words(types: str) -> str:
    """Translate msgspec's type names, such as "str | array", into "a string or a list"."""
    return " or ".join(_TOML_WORDS.get(name, name) for name in types.split(" | "))
