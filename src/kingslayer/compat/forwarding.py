"""Makes the names in kingslayer.compat.old_names work.

An old module is the very object of today's module, so there is never a second copy of a class. An old package is an
empty stand-in that passes its attributes on: with today's `__path__`, Python would load its files under the old name.

The first 0.1.0's six packages, such as `checkers`, can be imported before kingslayer is: see START_UP in setup.py.
"""

from __future__ import annotations

import sys
import warnings
from functools import partial, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec
from operator import attrgetter
from types import ModuleType
from typing import TYPE_CHECKING, Any

from kingslayer.compat.old_names import ARGUMENTS, DOCUMENTED, GROWN, IMPLEMENTATIONS, MODULES, NAMES, Adapted

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import CodeType

_CALLS = "kingslayer.compat.harness.old_calls"


def install() -> None:
    """Let old modules be imported."""
    if FINDER not in sys.meta_path:
        sys.meta_path.append(FINDER)


def restore(module_name: str) -> None:
    """Give a module, and the classes in it, their old attributes and arguments."""
    if module_name in MODULES:  # Python has found a folder at the top of the repository, such as `checkers`
        package = module_from_spec(ModuleSpec(module_name, FINDER, is_package=True))
        sys.modules[module_name] = package
        FINDER.exec_module(package, stacklevel=4)
        return

    module = sys.modules[module_name]
    for old, new in NAMES.items():
        for cls in _classes(module, old):
            setattr(cls, old.rpartition(".")[2], _OldMember(old, new))
    for old, adapted in ARGUMENTS.items():
        for cls in _classes(module, old):
            name = old.rpartition(".")[2]
            setattr(cls, name, _with_old_arguments(getattr(cls, name), adapted))

    def old_attribute(name: str) -> Any:
        # A module that has become a package forwards to one of its submodules, unless `name` is itself a submodule.
        if module_name in GROWN and not name.startswith("__") and find_spec(f"{module_name}.{name}") is None:
            return getattr(import_module(f"{module_name}.{GROWN[module_name]}"), name)
        if f"{module_name}:{name}" not in NAMES:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}", name=name, obj=module)
        return old_name(module_name, name)

    vars(module).setdefault("__getattr__", old_attribute)


def old_name(module_name: str, name: str) -> Any:
    """Return what a name of NAMES means today, and warn whoever called this function's caller."""
    new = NAMES[old := f"{module_name}:{name}"]
    _warn(old, new, stacklevel=3)
    home, attribute = (_CALLS, new.by) if isinstance(new, Adapted) else new.split(":")
    return getattr(import_module(home), attribute)


def module_today(name: str) -> str | None:
    """Return today's name of an old module; None if neither the module nor a package above it has moved."""
    package = name
    while package and package not in MODULES:
        package = package.rpartition(".")[0]
    if not package:
        return None
    moved = MODULES[package] + name.removeprefix(package)
    return module_today(moved) or moved


def _warn(old: str, new: str | Adapted, stacklevel: int) -> None:
    instead = new.new if isinstance(new, Adapted) else new
    message = f"{old.replace(':', '.')} is deprecated: use {instead.replace(':', '.')}"
    warnings.warn(message, DeprecationWarning, stacklevel=stacklevel + 1)


def _classes(module: ModuleType, member: str) -> list[type]:
    """Return the classes in `module` that get an old member, which is written as "module:Class.member".

    If that class is a protocol, return its implementations instead.
    """
    owner = member.rpartition(".")[0]
    owners = [cls for cls, protocol in IMPLEMENTATIONS.items() if protocol == owner] or [owner]
    prefix = f"{module.__name__}:"
    return [getattr(module, owner.removeprefix(prefix)) for owner in owners if owner.startswith(prefix)]


def _with_old_arguments(method: Callable[..., Any], adapted: Adapted) -> Callable[..., Any]:
    """Wrap a method so that it also accepts its old arguments, with a deprecation warning."""

    @wraps(method)
    def either(*args: Any, **kwargs: Any) -> Any:
        adapter = getattr(import_module(_CALLS), adapted.by)
        adapted_call = adapter(method, *args, **kwargs)
        if adapted_call is None:
            return method(*args, **kwargs)
        _warn(f"this call of {method.__qualname__.removesuffix('.__init__')}", adapted, stacklevel=2)
        return adapted_call()

    return either


class _OldMember:
    """A member of a class under its old name."""

    def __init__(self, old: str, new: str | Adapted) -> None:
        self.old = old
        self.new = new

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self
        _warn(self.old, self.new, stacklevel=2)
        if isinstance(self.new, Adapted):
            adapter = getattr(import_module(_CALLS), self.new.by)
            if isinstance(adapter, property):
                return adapter.__get__(instance)
            return partial(adapter, instance) if callable(adapter) else adapter

        path = self.new.partition(":")[2].partition(".")[2]  # "module:Class.a.b" gives "a.b"
        if "." not in path:
            return getattr(instance, path)
        # The member has moved into a part of a node. Look it up only at the call: if the part is missing, Python would
        # replace an AttributeError that is raised here.
        return lambda *args, **kwargs: attrgetter(path)(instance)(*args, **kwargs)


class _OldPackage(ModuleType):
    """A package under its old name."""

    def __getattr__(self, name: str) -> Any:
        if f"{self.__name__}:{name}" in NAMES:
            return old_name(self.__name__, name)
        if f"{self.__name__}.{name}" in MODULES:
            return import_module(f"{self.__name__}.{name}")
        today = module_today(self.__name__)
        if today is None or (name.startswith("__") and name != "__all__"):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(import_module(today), name)


class _Finder:
    """Finds and loads old modules (importlib.abc.MetaPathFinder and Loader, which are slow to import).

    It is the last resort: every other finder is asked first, also one that was added later.
    """

    is_kingslayers = True

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Return the spec for an old module name; None if the name is unknown, or another package provides it."""
        top_package = name.partition(".")[0]
        if name in MODULES and name == top_package:
            if any(finder.find_spec(name, path, target) for finder in _later_finders()):
                return None
        elif name == top_package or not (
            top_package == "kingslayer" or isinstance(sys.modules.get(top_package), _OldPackage)
        ):
            return None

        current_name = module_today(name)
        spec = find_spec(current_name) if current_name else None
        if spec is None and not any(old.startswith(f"{name}.") for old in MODULES):
            return None
        is_package = spec is None or spec.submodule_search_locations is not None
        return ModuleSpec(name, FINDER, origin=spec.origin if spec else None, is_package=is_package)

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return None if spec.submodule_search_locations is None else _OldPackage(spec.name)

    def exec_module(self, module: ModuleType, stacklevel: int = 2) -> None:
        """Register the current module under its old name, and warn unless that name is documented.

        An old package keeps its stand-in.
        """
        if current_name := module_today(module.__name__):
            if module.__name__ not in DOCUMENTED:
                _warn(module.__name__, current_name, stacklevel)
            if not isinstance(module, _OldPackage):
                sys.modules[module.__name__] = import_module(current_name)

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m` runs."""
        spec: Any = find_spec(module_today(name) or name)
        code: CodeType = spec.loader.get_code(spec.name)
        return code


def _later_finders() -> list[Any]:
    """Return the finders of others that Python has not asked yet."""
    first = next(at for at, finder in enumerate(sys.meta_path) if hasattr(finder, "is_kingslayers"))
    return [
        finder
        for finder in sys.meta_path[first:]
        if hasattr(finder, "find_spec") and not hasattr(finder, "is_kingslayers")
    ]


FINDER: Any = _Finder()
