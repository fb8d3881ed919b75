"""A user's whole workload as a primitive: it has no scripts, and one promise for each checker."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping, Sequence
from types import ModuleType
from typing import Any, Final

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.primitives.user_code import HINT, guarded
from kingslayer.promises import cluster
from kingslayer.promises.row import own_row

_METHODS: Final = ("client", "generator", "final", "checkers")
_ATTRIBUTES: Final = ("name", "facets", "options")


class ClassPrimitive(Primitive):
    """A workload that `extends` names as module:Class.

    Attributes:
        facets: those that the workload uses. It adds none.
        by_checker: its promises, by the names of their checkers.
    """

    def __init__(self, workload_class: type) -> None:
        workload = new_workload(workload_class, {})
        super().__init__(str(workload.name))
        self.traits = {Trait.CORE}
        self.workload_class = workload_class
        self.by_checker = {}

        with guarded(f"the workload {workload_class.__name__}"):
            self.facets = tuple(workload.facets)
            for checker in workload.checkers():
                if has_cluster_row(checker):
                    continue
                name = re.sub(r"[^a-z0-9]+", "_", checker.name.lower())
                row = own_row(f"{self.name}.{name}", _sentence_of(checker))
                self.promises.append(row)
                self.by_checker[checker.name] = row


def is_shipped(checker: object) -> bool:
    """Return whether a checker is one of kingslayer's."""
    return type(checker).__module__.startswith("kingslayer.")


def has_cluster_row(checker: Any) -> bool:
    """Return whether a checker judges a promise of the whole cluster, such as liveness."""
    return is_shipped(checker) and any(checker.name in row.checks for row in cluster.ROWS)


def _sentence_of(checker: Any) -> str:
    """Return a checker's promise: the first line of its docstring if a user wrote it, or else a generic sentence."""
    first_line = inspect.cleandoc(type(checker).__doc__ or "").partition("\n")[0]
    if first_line and not is_shipped(checker):
        return first_line.removesuffix(".")
    return f"The check `{checker.name}` finds no anomaly"


def class_in(module: ModuleType, name: str) -> type:
    """Return the workload that is named as module:Class. Raise UsageError if the module has none."""
    module_name, _, class_name = name.rpartition(":")
    workload_class = vars(module).get(class_name)
    if not isinstance(workload_class, type):
        raise UsageError(f"{module_name} has no class {class_name!r}", "name a workload as module:Class")
    if missing := [method for method in _METHODS if not hasattr(workload_class, method)]:
        raise UsageError(f"the workload {name} lacks {', '.join(missing)}", HINT)
    return workload_class


def new_workload(workload_class: type, options: Mapping[str, Any]) -> Any:
    """Call a user's class. Raise ContractError if that fails, or gives no workload."""
    what = f"the workload {workload_class.__name__}"
    with guarded(what):
        workload = workload_class(options)
    if missing := [name for name in _ATTRIBUTES if not hasattr(workload, name)]:
        raise ContractError(f"{what} lacks {', '.join(missing)}", HINT)
    if isinstance(workload.facets, str) or not isinstance(workload.facets, Sequence):
        raise ContractError(f"{what} has facets = {workload.facets!r}", 'give a list, such as ["register"]')
    if not isinstance(workload.options, Mapping):
        raise ContractError(f"{what} has options = {workload.options!r}", "give a dict, which may be empty")
    return workload
