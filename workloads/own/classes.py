"""A whole workload of a user, which a run names as module:Class."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.protocols import Checker
from kingslayer.checkers.own.checker import OwnChecker
from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.history.op import Call
from kingslayer.primitives.loading import HINT, module_at
from kingslayer.primitives.user_code import blamed, guarded

LOADED: Final[set[str]] = set()
"""The classes that a command of this process has named."""
_METHODS: Final = ("client", "generator", "final", "checkers")
_ATTRIBUTES: Final = ("name", "facets", "options")


def load_class(name: str) -> type:
    """Return the class of a workload. Its module is imported already, or is a file in the current folder.

    The name may come from a stored run that `shrink` repeats, so it must not reach other code on this machine.

    Raises:
        UsageError: there is no such class.
        ContractError: its module fails.
    """
    module_name, _, class_name = name.partition(":")
    path = Path(f"{module_name}.py")
    module = sys.modules.get(module_name)
    if module is None:
        if not (module_name.isidentifier() and path.is_file()):
            hint = "run the command in the folder of that file; it may import the class from anywhere"
            raise UsageError(f"the workload {name} needs the file {path} in the current folder", hint)
        module = module_at(path)

    found = vars(module).get(class_name)
    if not isinstance(found, type):
        raise UsageError(f"{module_name} has no class {class_name!r}", "name a workload as module:Class")
    if missing := [method for method in _METHODS if not hasattr(found, method)]:
        raise UsageError(f"the workload {name} lacks {', '.join(missing)}", HINT)
    LOADED.add(name)
    return found


class ClassWorkload:
    """Wraps a user's workload, so that its mistakes are errors with its file and line."""

    def __init__(self, workload_class: type, options: Mapping[str, Any]) -> None:
        self._what = f"the workload {workload_class.__name__}"
        with guarded(self._what):
            self._workload = workload_class(options)
        if missing := [name for name in _ATTRIBUTES if not hasattr(self._workload, name)]:
            raise ContractError(f"{self._what} lacks {', '.join(missing)}", HINT)

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._workload, name)
        if name == "client":
            return blamed(self._what)(member)
        if name in ("generator", "final", "change"):
            return lambda: _BlamedGenerator(member, self._what)
        return member

    def checkers(self) -> Sequence[Checker]:
        """Return its checkers. Those of kingslayer stay as they are, because a run knows some by their class."""
        with guarded(self._what):
            checkers = self._workload.checkers()
            if not checkers:
                raise ContractError(f"{self._what} has no checker", "return at least one from `checkers`")
            return [checker if _is_ours(checker) else OwnChecker(checker) for checker in checkers]


def _is_ours(checker: Checker) -> bool:
    return type(checker).__module__.startswith("kingslayer.")


@dataclass(frozen=True)
class _BlamedGenerator(Generator):
    make: Callable[[], Generator]
    what: str

    def start(self, random: Random) -> Source:
        with guarded(self.what):
            return _BlamedSource(self.make().start(random), self.what)


@dataclass(frozen=True)
class _BlamedSource(Source):
    inner: Source
    what: str

    def next(self, context: Context) -> Call | Wait | None:
        with blamed(self.what):  # the run's watchdog ends an endless loop
            return self.inner.next(context)
