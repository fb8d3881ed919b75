"""Makes the names in kingslayer.old_names work.

An old module is the very object of today's module, so there is never a second copy of a class. An old package is an
empty stand-in that passes its attributes on: with today's `__path__`, Python would load its files under the old name.
"""

from __future__ import annotations

import sys
import warnings
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import TYPE_CHECKING, Any

from kingslayer.old_names import MODULES, NAMES

if TYPE_CHECKING:
    from types import CodeType


def install() -> None:
    """Let old modules be imported. Python asks this finder last, so every real module comes first."""
    if not any(isinstance(finder, _Finder) for finder in sys.meta_path):
        sys.meta_path.append(_Finder())


def restore(module_name: str) -> None:
    """Give a module, and the classes in it, their old attributes."""
    module = sys.modules[module_name]
    for old, new in NAMES.items():
        home, _, path = old.partition(":")
        if home == module_name and "." in path:
            owner, member = path.split(".")
            setattr(getattr(module, owner), member, _OldMember(old, new))

    def old_attribute(name: str) -> Any:
        if f"{module_name}:{name}" not in NAMES:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}", name=name, obj=module)
        return old_name(module_name, name)

    vars(module).setdefault("__getattr__", old_attribute)


def old_name(module_name: str, name: str) -> Any:
    """Return what a name of NAMES means today, and warn whoever called this function's caller."""
    old = f"{module_name}:{name}"
    _warn(old, NAMES[old], stacklevel=3)
    home, _, new = NAMES[old].partition(":")
    return getattr(import_module(home), new)


def module_today(name: str) -> str | None:
    """Return today's name of an old module; None if neither the module nor a package above it has moved."""
    package = name
    while package and package not in MODULES:
        package = package.rpartition(".")[0]
    return MODULES[package] + name.removeprefix(package) if package else None


def _warn(old: str, new: str, stacklevel: int) -> None:
    message = f"{old.replace(':', '.')} is deprecated: use {new.replace(':', '.')}"
    warnings.warn(message, DeprecationWarning, stacklevel=stacklevel + 1)


class _OldMember:
    """A member of a class under its old name."""

    def __init__(self, old: str, new: str) -> None:
        self.old, self.new = old, new

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self
        _warn(self.old, self.new, stacklevel=2)
        value = instance
        for name in self.new.partition(":")[2].split(".")[1:]:
            value = getattr(value, name)
        return value


class _OldPackage(ModuleType):
    """A package under its old name."""

    def __getattr__(self, name: str) -> Any:
        if f"{self.__name__}:{name}" in NAMES:
            return old_name(self.__name__, name)
        today = module_today(self.__name__)
        if today is None or (name.startswith("__") and name != "__all__"):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(import_module(today), name)


class _Finder:
    """Finds and loads old modules (importlib.abc.MetaPathFinder and Loader, which are slow to import)."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        today = module_today(name)
        spec = find_spec(today) if today else None
        holds_old_modules = any(old.startswith(f"{name}.") for old in MODULES)
        if name == "kingslayer" or (spec is None and not holds_old_modules):
            return None
        is_package = spec is None or spec.submodule_search_locations is not None
        return ModuleSpec(name, self, origin=spec and spec.origin, is_package=is_package)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return None if spec.submodule_search_locations is None else _OldPackage(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        if today := module_today(module.__name__):
            _warn(module.__name__, today, stacklevel=2)
            if not isinstance(module, _OldPackage):
                sys.modules[module.__name__] = import_module(today)

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m` runs."""
        spec: Any = find_spec(module_today(name) or name)
        code: CodeType = spec.loader.get_code(spec.name)
        return code
