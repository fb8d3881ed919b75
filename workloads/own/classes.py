"""A whole workload of a user, which a run names as module:Class."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.protocols import Checker
from kingslayer.checkers.own.checker import OwnChecker
from kingslayer.checkers.own.counted import CountedPromise
from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.history.op import Call
from kingslayer.primitives.classes import class_in, has_cluster_row, is_shipped, new_workload
from kingslayer.primitives.loading import module_at
from kingslayer.primitives.registry import LOADED
from kingslayer.primitives.user_code import blamed, guarded
from kingslayer.promises.row import Promise


def load_class(name: str) -> type:
    """Return the class of a workload. Its module is imported already, or is a file in the current folder.

    Raises:
        UsageError: there is no such class.
        ContractError: its module fails.
    """
    module_name = name.partition(":")[0]
    path = Path(f"{module_name}.py")
    module = sys.modules.get(module_name)
    if module is None:
        if not (module_name.isidentifier() and path.is_file()):
            hint = "run the command in the folder of that file; it may import the class from anywhere"
            raise UsageError(f"the workload {name} needs the file {path} in the current folder", hint)
        module = module_at(path)

    found = class_in(module, name)
    LOADED.add(name)
    return found


class ClassWorkload:
    """Wraps a user's workload, so that its mistakes are errors with its file and line.

    Args:
        promises: by the names of their checkers, if `extends` names the workload.
    """

    def __init__(self, workload_class: type, options: Mapping[str, Any], promises: Mapping[str, Promise] = {}) -> None:
        self._what = f"the workload {workload_class.__name__}"
        self._workload = new_workload(workload_class, options)
        self._promises = promises
        self.summary = getattr(self._workload, "summary", "")
        if promises:
            self.checkers()  # a mistake shows before a cluster boots

    def __getattr__(self, name: str) -> Any:
        """Return a member of the user's workload. Errors in `client` and in its generators are blamed on the user."""
        member = getattr(self._workload, name)
        if name == "client":
            return blamed(self._what)(member)
        if name in ("generator", "final", "change"):
            return lambda: _BlamedGenerator(member, self._what)
        return member

    def checkers(self) -> Sequence[Checker]:
        """Return its checkers."""
        with guarded(self._what):
            checkers = self._workload.checkers()
            if not checkers:
                raise ContractError(f"{self._what} has no checker", "return at least one from `checkers`")
            return [self._wrapped(checker) for checker in checkers]

    def _wrapped(self, checker: Checker) -> Checker:
        """Give a user's checker a time limit. If a checker stands for a promise, also count its evidence."""
        # Our own checkers have their own time limits, and a run knows some by their class.
        bounded = checker if is_shipped(checker) else OwnChecker(checker)
        if not self._promises or has_cluster_row(checker):
            return bounded

        # Without a promise, it would pass without evidence.
        if checker.name not in self._promises:
            what = f"{self._what} has the checker {checker.name} only in some runs"
            raise ContractError(what, "return it also without options, because each checker is a promise")
        return CountedPromise(bounded, self._promises[checker.name])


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
