"""The reference's tables of the keys of a TOML file, and of the arguments of a class."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping

import msgspec

from benchmarks.manual.texts import as_toml, codes, default_of, prose, table, text_of, texts_in


def keys(struct: type[msgspec.Struct], but: type[msgspec.Struct] | None = None, hidden: Collection[str] = ()) -> str:
    """Return the table of a struct's keys, except the hidden ones and those that it takes unchanged from `but`."""
    rows = []
    for field in msgspec.structs.fields(struct):
        if field.name in hidden:
            continue
        if but and field.name in but.__struct_fields__ and field.name not in texts_in(struct):
            continue
        meaning = text_of(struct, field.name)
        if field.required:
            meaning += " Required."
        elif default := default_of(field):
            meaning += f" Default: `{as_toml(default)}`."
        rows.append((f"`{field.encode_name}`", meaning))
    return table(("key", "meaning"), rows)


def section(struct: type[msgspec.Struct], but: type[msgspec.Struct] | None = None) -> str:
    """Return the docstring of a struct, and the table of its keys."""
    return f"{prose(struct)}\n\n{keys(struct, but)}"


def entries(meanings: Mapping[str, str], head: str = "key") -> str:
    """Return the table of names that a dictionary declares with their texts."""
    return table((head, "meaning"), ((f"`{name}`", meaning) for name, meaning in meanings.items()))


def arguments(owner: type) -> str:
    """Return the table of a dataclass's arguments, from the section `Args:` of its docstring."""
    names_by_text: dict[str, list[str]] = {}  # one entry may describe several arguments
    for field in dataclasses.fields(owner):
        is_shown = field.default and isinstance(field.default, str | int | float)
        name = f"{field.name}={as_toml(field.default)}" if is_shown else field.name
        names_by_text.setdefault(text_of(owner, field.name), []).append(name)
    return table(("argument", "meaning"), ((codes(names), text) for text, names in names_by_text.items()))
