"""The names of the members of an event, and `--rename`, which maps the names in a file to them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from msgspec import UNSET

from kingslayer.api.errors import UsageError
from kingslayer.formats.edn_atoms import Keyword, Symbol
from kingslayer.history.op import OF_CLIENTS
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

OF_EVENTS: Final = ("process", "type", "f", "value", "key", "observed", "error", "index", "time")
OF_OPERATIONS: Final = ("start", "end", "call", "return", "input", "output")
"""Further members of a file with one record for each operation. `call` and `return` are Porcupine's start and end."""

MEMBERS: Final = (*OF_EVENTS, *OF_OPERATIONS)
TYPE_NAMES: Final = ("invoke", "ok", "fail", "info")
NODE: Final = "node"
FINAL_MARK: Final = "final?"
SEEK_MARK: Final = "seek-to-beginning?"
MARKS: Final = (FINAL_MARK, SEEK_MARK)
"""Members with which Jepsen and Maelstrom make an operation special."""

DETAILS: Final = ("ttl", "ttl_s", "ttl_ms", "expires", "token", "term")
"""Fields of grants that some models read."""
ANY_ANSWER: Final = "*"

_NULL: Final = ("null", "nil")


def plain(name: str) -> str:
    """Return a name as it is compared: without the colon of a keyword, blanks around it, and letter case."""
    return name.strip().removeprefix(":").lower()


def rename_option(old: str, new: str) -> str:
    """Return the option that renames something, quoted for a shell."""
    return command_line(["--rename", f"{cut(old)}={new}"])


def plain_name(written: Any) -> str:
    """Return the name of a member as it is compared, whatever its type in the file."""
    return plain(written.name if isinstance(written, Keyword | Symbol) else str(written))


def inside(fields: Any, path: list[str]) -> Any:
    """Return the member at a path through nested maps; UNSET if there is none."""
    for name in path:
        members = fields.items() if isinstance(fields, dict) else ()
        fields = next((value for written, value in members if plain_name(written) == name), UNSET)
    return fields


def node_name(written: Any) -> str | None:
    """Return the name of a node, whatever its type in the file; None for a value that is not a name."""
    name = written.name if isinstance(written, Keyword | Symbol) else written
    return str(name) if type(name) in (str, int) else None


@dataclass(frozen=True)
class Renames:
    """Pairs of an old and a new name. The new name says what is renamed.

    - The name of a member renames a member. `a.b` is the member b inside the member a.
    - invoke, ok, fail or info renames a type, or says what an answer means.
    - null renames a value, such as a word that stands for a missing key.
    - The empty name says that a member or an operation does not matter.
    - Any other name renames an operation.

    Attributes:
        pairs: the old and the new names.
        used: the pairs that have matched something so far.
    """

    pairs: tuple[tuple[str, str], ...] = ()
    used: set[tuple[str, str]] = field(default_factory=set, compare=False, repr=False)

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Renames:
        """Return the pairs in texts such as "data=value,get=read".

        Raises:
            UsageError: one is not OLD=NEW.
        """
        pairs = []
        for text in (pair for variant in texts for pair in variant.split(",")):
            old, equals, new = text.rpartition("=")
            if not equals or not plain(old):
                raise UsageError(
                    f"--rename {text} is not OLD=NEW: expected an old name, an equals sign and a new name",
                    "write it like --rename data=value,get=read",
                )
            pairs.append((plain(old), plain(new)))
        return cls(tuple(pairs))

    def __bool__(self) -> bool:
        return bool(self.pairs)

    def refuse_unused(self, path: str, *, but_types: bool = False) -> None:
        """Check that each pair has matched something in the files that were read.

        Raises:
            UsageError: one has not. It is probably misspelt, and the verdict would rest on a misreading.
        """
        for old, new in self.pairs:
            if (old, new) not in self.used and not (but_types and new in TYPE_NAMES):
                kinds = {"field": self.members, "type": self._types, "value": self._values}
                kind = next((kind for kind, names in kinds.items() if names.get(old) == new), "operation")
                hint = (
                    "correct or remove this rename. The new name decides whether a field, a type, "
                    "a value or an operation is renamed: see `kingslayer docs history-files`"
                )
                raise UsageError(f'{path}: --rename {old}={new} matches nothing: no {kind} is called "{old}"', hint)

    @cached_property
    def members(self) -> dict[str, str]:
        """The new names of members; "" for those that do not matter."""
        return {old: new for old, new in self.pairs if new in (*MEMBERS, NODE, *MARKS, *DETAILS, "")}

    def member(self, old: str) -> str:
        """Return the new name of a field that occurs in a file, and mark its rename as used."""
        return self._new(self.members, old, old)

    def meanings(self, old: str) -> list[str]:
        """Return all new names of a renamed member.

        An answer that is renamed to `token` also stays the answer, because it may be a refusal.
        """
        if (old, "token") not in self.pairs:
            return [self.member(old)]
        names = ["token", *(new for new in ("output", "value") if old == new or (old, new) in self.pairs)]
        self.used.update((old, new) for new in names)
        return names

    def type(self, written: str) -> str:
        """Return the type that a file means."""
        return self._new(self._types, plain(written), plain(written))

    def outcome(self, answer: str) -> str:
        """Return the outcome that the user has given to an answer; "" if there is none."""
        return self._new(self._types, answer, "").replace("invoke", "")

    def skips(self, f: Any) -> bool:
        """Return whether the user has said that an operation does not matter."""
        # The call of `member` marks the rename as used.
        return self.members.get(name := plain_name(f)) == "" and not self.member(name)

    def operation(self, written: str) -> str:
        """Return the name of an operation. READ and ":read" are read, but a name that no model has keeps its case."""
        name = plain(written)
        return self._new(self._operations, name, name if name in OF_CLIENTS else written)

    def parts(self, transaction: list[list[Any]]) -> list[list[Any]]:
        """Return a transaction with the new names of its reads and writes."""
        if not self._operations:
            return transaction
        return [[self._new(self._operations, plain_name(f), f) for f in part[:1]] + part[1:] for part in transaction]

    def value(self, written: Any, f: str) -> Any:
        """Return a JSON value of the operation `f`, with null in place of the words that stand for it.

        Such a word is the whole value, the old or new value of a cas, or the value in [key value] or in a part of a
        transaction. A key is never renamed.
        """
        if not self._values or written is None or isinstance(written, dict):
            return written
        if not isinstance(written, list):
            return None if self._new(self._values, plain_name(written), "") else written
        if f == "txn":
            return [self.value(part, "") for part in written]

        is_pair = f == "cas" and not any(isinstance(item, list) for item in written)
        value_count = 2 if is_pair else 1
        return written[:-value_count] + [self.value(item, f) for item in written[-value_count:]]

    def _new(self, names: dict[str, str], old: str, otherwise: str) -> str:
        """Return the new name for `old`, or else `otherwise`. Mark a rename that matches as used."""
        if old not in names:
            return otherwise
        self.used.add((old, names[old]))
        return names[old]

    @cached_property
    def _types(self) -> dict[str, str]:
        return {old: new for old, new in self.pairs if new in TYPE_NAMES}

    @cached_property
    def _values(self) -> dict[str, str]:
        return {old: new for old, new in self.pairs if new in _NULL}

    @cached_property
    def _operations(self) -> dict[str, str]:
        return {old: new for old, new in self.pairs if new not in (*self.members.values(), *TYPE_NAMES, *_NULL)}


NO_RENAMES: Final = Renames()
