"""A user's modules in a simulation. Each process imports them anew, so their globals die with it."""

from __future__ import annotations

import logging
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Any, Final

_LIBRARIES: Final = ("site-packages", "dist-packages")


class OwnModules:
    """Inside a `with` block, `sys.modules` has one process's copies of the modules beside its program.

    The process also has its own loggers and handlers. With those of pytest, `logging.basicConfig` would do nothing.

    Args:
        program: the file or folder of the program's top-level module.
    """

    def __init__(self, program: Path) -> None:
        self._program = program.resolve()
        self._folder = str(self._program.parent)
        self._names: set[str] = set()
        self._shared_count = 0
        self._aside: dict[str, ModuleType] = {}
        self._logging: tuple[Any, ...] = (logging.WARNING, [], [], {}, logging.NOTSET)

    def __enter__(self) -> None:
        sys.path.insert(0, self._folder)
        self._swap()

    def __exit__(self, *_: object) -> None:
        self._swap()
        sys.path.remove(self._folder)

    def _swap(self) -> None:
        """Exchange the user's modules and the logging state with the copies that were set aside."""
        modules = sys.modules
        shared_count = len(modules) - len(self._names & modules.keys())
        if shared_count != self._shared_count:  # something was imported
            own_packages = {
                name for name, module in [*modules.items()] if "." not in name and self._is_own(name, module)
            }
            self._names |= {name for name in modules if name.partition(".")[0] in own_packages}
        swapped_out = {name: modules.pop(name) for name in self._names if name in modules}
        self._shared_count = len(modules)
        modules.update(self._aside)
        self._aside = swapped_out
        self._swap_logging()

    def _swap_logging(self) -> None:
        root = logging.root
        manager = logging.root.manager
        swapped_out = root.level, root.handlers, root.filters, manager.loggerDict, manager.disable
        level, root.handlers, root.filters, loggers, disable = self._logging
        self._logging = swapped_out

        # This runs twice for each callback of a program, and `setLevel` visits every logger to clear its cache.
        if level == root.level and disable == manager.disable:
            manager.loggerDict = loggers
            return
        root.setLevel(level)  # for the outgoing loggers
        manager.loggerDict = loggers
        manager.disable = disable
        root.setLevel(level)  # for the incoming ones

    def _is_own(self, name: str, module: ModuleType) -> bool:
        """Return whether a top-level module lies beside the program. In site-packages, only the program counts."""
        if name in ("__main__", "kingslayer") or name in sys.stdlib_module_names:
            return False
        if (place := place_of(getattr(module, "__spec__", None))) is None:
            return False
        return place == self._program if place.parent.name in _LIBRARIES else place.parent == self._program.parent


def place_of(spec: ModuleSpec | None) -> Path | None:
    """Return the folder of a package, or the file of another module; None if there is neither."""
    if spec is None:
        return None
    place = next(iter(spec.submodule_search_locations or ()), spec.origin if spec.has_location else None)
    return None if place is None else Path(place).resolve()
