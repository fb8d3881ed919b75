"""The reference's tables of the keys of a TOML file."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from benchmarks.manual.texts import as_toml, default_of, prose, table, text_of, texts_in


def keys(struct: type[msgspec.Struct], but: type[msgspec.Struct] | None = None) -> str:
    """Return the table of a struct's keys, without those that it takes unchanged from the struct `but`."""
    rows = []
    for field in msgspec.structs.fields(struct):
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
