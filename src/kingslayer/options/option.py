"""One option of a run: its help, its limits, and how its value is read and written.

Each subject declares its options as annotated fields: config.RunConfig for a cluster, and a class of its own for each
other subject. Flags, keys of a night, pytest's options and keywords, the replay line and the test that `shrink` writes
all derive from that declaration.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from types import MappingProxyType, NoneType
from typing import Any, Final, Literal, get_args, get_origin, get_type_hints

import msgspec

from kingslayer.api.errors import UsageError

_EXPECTED: Final[Mapping[type, str]] = {
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    str: "a string",
    tuple: "names, such as partition,kill",
    dict: "NAME=VALUE",
}
_UNITS_S: Final = {"h": 3600, "m": 60, "min": 60, "s": 1}
_DURATION: Final = r"(\d{1,6}(?:\.\d{1,6})?) ?(h|min|m|s) ?"


@dataclass(frozen=True)
class Option:
    """The annotation that makes a field of a struct an option.

    Attributes:
        help: one or two sentences for users.
        metavar: stands for the value in the help.
        least, most: the range of a number.
        is_positive: the number must be above 0.
        alias: another key that means the same.
        by_default: what happens without the option, where that is not the default of the field.
        singular: the name of the flag, if each use of the flag gives one NAME=VALUE.
        of_cluster: it chooses the machines or their program, so all tests of a pytest session share it.
        is_path: it may name a file. In a night, that is relative to the night's file.
        field, kind, default, choices: the name, type, default and allowed values of the field; `options_of` fills them
            in.
    """

    help: str
    metavar: str = "N"
    _: KW_ONLY
    least: float | None = None
    most: float | None = None
    is_positive: bool = False
    alias: str = ""
    by_default: str = ""
    singular: str = ""
    of_cluster: bool = False
    is_path: bool = False
    field: str = ""
    kind: type = str
    default: Any = None
    choices: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """Its name in a night's file and as a keyword, such as time_limit."""
        return self.field.removesuffix("_s")

    @property
    def flag(self) -> str:
        """Its name on the command line, such as --time-limit."""
        return f"--{self.singular or self.key}".replace("_", "-")

    @property
    def flags(self) -> tuple[str, ...]:
        """Its flag, and that of its alias."""
        return (self.flag, f"--{self.alias}") if self.alias else (self.flag,)

    @property
    def pytest_flag(self) -> str:
        """Its name on the command line of pytest, such as --cluster-time-limit."""
        return "--cluster" if self.key == "nodes" else f"--cluster{self.flag[1:]}"

    def is_implied(self, value: Any) -> bool:
        """Return whether a replay may omit this value: only if it and the default are empty, as defaults may change."""
        return not (value or self.default or self.by_default)

    def texts(self, value: Any) -> list[str]:
        """Return a value as users type it: one text, or one for each NAME=VALUE."""
        if self.kind is dict:
            return [f"{name}={item}" for name, item in value.items()]
        if self.kind is tuple:
            return [",".join(value) or "none"]
        return [f"{value:.15g}" if self.kind is float else str(value)]

    def words(self, value: Any) -> list[str]:
        """Return the arguments of `kingslayer run` that give this value."""
        if self.kind is bool:
            return [self.flag if value else f"--no{self.flag[1:]}"]
        return [word for text in self.texts(value) for word in (self.flag, text)]

    def read(self, value: Any, name: str) -> Any:
        """Return a value in the type of the field. It may be given as text.

        Args:
            value: as the user gave it.
            name: the name of the option, as the user typed it.

        Raises:
            UsageError: the value has another type.
        """
        try:
            return _convert(value, self.kind)
        except (TypeError, ValueError, OverflowError):
            raise UsageError(f"{name}={value} is not {_EXPECTED[self.kind]}", self.help) from None

    def check_range(self, value: Any, name: str) -> None:
        """Check that a number is in the range, or that a name is among the choices.

        Raises:
            UsageError: it is not.
        """
        if self.choices and value not in self.choices:
            raise UsageError(f"{name}={value} is not valid", f"choose one of {', '.join(self.choices)}")
        if self.is_positive and not 0 < value < math.inf:
            raise UsageError(f"{name}={self.texts(value)[0]} is not valid", "give a number above 0")
        if self.least is not None and not value >= self.least:  # unlike `<`, this also refuses NaN
            raise UsageError(f"{name}={self.texts(value)[0]} is too small", f"give {self.least:g} or more")
        if self.most is not None and value > self.most:
            raise UsageError(f"{name}={self.texts(value)[0]} is too large", f"give at most {self.most:,.15g}")


def options_of(struct: type) -> dict[str, Option]:
    """Return the options that the fields of a struct or a dataclass declare, by their keys."""
    defaults = vars(struct)
    if issubclass(struct, msgspec.Struct):
        defaults = MappingProxyType({field.name: field.default for field in msgspec.structs.fields(struct)})
    options = {}
    for name, hint in get_type_hints(struct, include_extras=True).items():
        for annotation in getattr(hint, "__metadata__", ()):
            if isinstance(annotation, Option):
                kind, choices = _kind_of(hint.__origin__)
                default = {} if kind is dict else defaults.get(name)
                option = replace(annotation, field=name, kind=kind, choices=choices, default=default)
                options[option.key] = option
    return options


def _kind_of(hint: Any) -> tuple[type, tuple[str, ...]]:
    """Return the type of an option's values, and its choices. `X | None` counts as `X`."""
    if get_origin(hint) is Literal:
        return str, get_args(hint)
    if NoneType in get_args(hint):
        return _kind_of(get_args(hint)[0])
    is_name_list = hint == str | Sequence[str]
    return (tuple if is_name_list else get_origin(hint) or hint), ()


def read_values(
    options: Mapping[str, Option],
    given: Mapping[str, Any],
    name_of: Callable[[Option], str] = lambda option: option.key,
    *,
    any_time: bool = False,
) -> dict[str, Any]:
    """Return the values of options in their types, by key.

    Args:
        options: as `options_of` returns them.
        given: values by key or alias. None stands for an option that was not given.
        name_of: returns the name of an option as this user types it.
        any_time: times may lie outside their range. Tests in Python may use shorter ones than commands.

    Raises:
        UsageError: there is no such option, or a value is wrong.
    """
    known = {**options, **{option.alias: option for option in options.values() if option.alias}}
    values = {}
    for key, value in given.items():
        if (option := known.get(key)) is None:
            raise UsageError(f"a run has no option {key!r}", f"choose among {', '.join(options)}")
        if value is not None:
            if option.key in values:
                raise UsageError(f"{option.key} and {option.alias} are the same option", "give one of them")
            values[option.key] = option.read(value, name_of(option))
            if not (any_time and option.kind is float):
                option.check_range(values[option.key], name_of(option))
    return values


def duration_s(text: str) -> float:
    """Return the seconds in a time budget such as 90s, 10m or 1h30m.

    Raises:
        ValueError: the text is not a positive duration.
    """
    parts = re.findall(_DURATION, text) if re.fullmatch(f"(?:{_DURATION})+", text) else []
    if not (seconds := sum(float(number) * _UNITS_S[unit] for number, unit in parts)):
        raise ValueError(f"{text!r} is not a valid duration; write it like 90s, 10m or 1h30m")
    return seconds


def split_names(names: str | Sequence[str]) -> tuple[str, ...]:
    """Return the names in "partition, kill" or in a sequence, each once. "none" is not a name."""
    parts = names.split(",") if isinstance(names, str) else names
    return tuple(dict.fromkeys(name for name in map(str.strip, parts) if name and name != "none"))


def split_pairs(words: Sequence[str]) -> dict[str, str]:
    """Return the values in words such as "lock=recipe", by name.

    Raises:
        ValueError: a word is not NAME=VALUE.
    """
    value_by_name = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not (name and equals):
            raise ValueError(f"{word!r} is not in the form NAME=VALUE")
        value_by_name[name] = value
    return value_by_name


def _pairs_in(text: str) -> list[str]:
    """Return the pairs in a text such as "undo=a,b,keys=2". A word without "=" continues the value before it."""
    pairs: list[str] = []
    for word in filter(None, map(str.strip, text.split(","))):
        if pairs and "=" not in word:
            pairs[-1] += f",{word}"
        elif word != "none":
            pairs.append(word)
    return pairs


def _convert(value: Any, kind: type) -> Any:
    """Convert a value, which may be text, to an option's type. A tuple holds names, and a dict NAME=VALUE pairs."""
    value = os.fspath(value) if isinstance(value, os.PathLike) else value
    if kind is tuple:
        return split_names(value)
    if kind is dict:
        return split_pairs(_pairs_in(value)) if isinstance(value, str) else dict(value)
    if kind in (int, float) and not isinstance(value, bool):
        number = kind(value)  # also of text, and of numpy's numbers
        if not isinstance(value, str) and number != value and not math.isnan(number):
            raise ValueError("the value is not a whole number")
        return number
    return msgspec.convert(value, kind, strict=False)
