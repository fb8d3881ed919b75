"""Reads the texts that stand beside declarations in the source, and formats them as Markdown.

The text of a field is the docstring below it. Python drops those, so they cost nothing at run time, and are read here
from the source. A field without one may have an entry under `Attributes:` or `Args:` in the docstring of its class.
"""

from __future__ import annotations

import ast
import functools
import inspect
import itertools
import re
import textwrap
from collections.abc import Iterable, Sequence
from enum import Enum
from types import ModuleType
from typing import Any

import msgspec

_SECTION = re.compile(r"^(?:Args|Attributes|Raises|Returns):\n", re.MULTILINE)
_LINK = re.compile(r"\[((?:[^\[\]`]|`[^`]*`)+)\]\([^)\s]+\)")


class MissingText(Exception):
    """A declaration that the reference shows has no text."""


def prose(declared: Any) -> str:
    """Return the docstring of a class, function or module, without sections such as `Args:`."""
    if not declared.__doc__:
        raise MissingText(f"{declared.__name__} has no docstring")
    return _SECTION.split(inspect.cleandoc(declared.__doc__))[0].strip()


def summary(declared: Any) -> str:
    """Return the first paragraph of a docstring, as one line."""
    return one_line(prose(declared).split("\n\n")[0])


def text_of(owner: type, field: str) -> str:
    """Return the text of a class's field, or of an enum's member, as one line."""
    return one_line(paragraphs_of(owner, field))


def paragraphs_of(owner: type, field: str) -> str:
    """Return the text of a field with its line breaks."""
    for base in owner.__mro__:
        if base.__module__.startswith("kingslayer.") and field in texts_in(base):
            return texts_in(base)[field]
    raise MissingText(f"{owner.__module__}.{owner.__name__}.{field} needs a docstring below its declaration")


@functools.cache
def texts_in(owner: type | ModuleType) -> dict[str, str]:
    """Return the text of each field of a class, or each constant of a module, that its own source describes."""
    module = ast.parse(textwrap.dedent(inspect.getsource(owner)))
    definition = module.body[0] if isinstance(owner, type) else module
    assert isinstance(definition, ast.ClassDef | ast.Module)

    texts = {}
    for section in _SECTION.split(ast.get_docstring(definition) or "")[1:]:
        for names, text in re.findall(r"^    ([\w, ]+): (.*(?:\n {8}.*)*)", section, re.MULTILINE):
            texts |= dict.fromkeys(names.split(", "), text[0].upper() + text[1:])

    for statement, following in itertools.pairwise(definition.body):
        match statement, following:
            case (
                ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]),
                ast.Expr(ast.Constant(str(text))),
            ):
                texts[name] = inspect.cleandoc(text)
    return texts


def one_line(text: str) -> str:
    """Return a text without its line breaks."""
    return " ".join(text.split())


def without_links(text: str) -> str:
    """Return a text in which each link is replaced by its words."""
    return _LINK.sub(r"\1", text)


def default_of(field: msgspec.structs.FieldInfo) -> Any:
    """Return a field's default if it is a number or a text that tells something; otherwise None."""
    return field.default if field.default and isinstance(field.default, str | int | float) else None


def as_toml(value: Any) -> str:
    """Return a number, a text or a Boolean as a user would write it."""
    return f"{value:g}" if isinstance(value, float) else msgspec.json.encode(value).decode()


def codes(names: Iterable[Any]) -> str:
    """Return names as a list in the text."""
    return ", ".join(f"`{name}`" for name in names)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join("|" + "|".join(one_line(cell).replace("|", r"\|") for cell in line) + "|" for line in lines)


def members(enum: type[Enum], head: str) -> str:
    """Return the table of an enum's values."""
    return table((head, "meaning"), ((f"`{member.value}`", text_of(enum, member.name)) for member in enum))
