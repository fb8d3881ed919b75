"""Loads the primitives that a system names with `extends`."""

from __future__ import annotations

import inspect
import sys
import zlib
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from types import ModuleType

from kingslayer.api.errors import UsageError
from kingslayer.api.own_faults import OwnFault, faults_in
from kingslayer.api.system_info import info_of
from kingslayer.primitives.classes import ClassPrimitive, class_in
from kingslayer.primitives.mistakes import mistakes_in
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.registry import OWN
from kingslayer.primitives.user_code import HINT, guarded


def load_primitives(system: object) -> list[str]:
    """Let this process know the primitives of a System or of its class, and return their names."""
    system_class = system if isinstance(system, type) else type(system)
    where = f"{system_class.__name__}: extends"
    primitives = primitives_of(info_of(system).extends, lambda: Path(inspect.getfile(system_class)).parent, where)
    OWN.update({primitive.name: primitive for primitive in primitives})
    return [primitive.name for primitive in primitives]


def primitives_of(extends: str | Sequence[str | Primitive], folder: Callable[[], Path], where: str) -> list[Primitive]:
    """Return the primitives that a value of `extends` means. Raises as `primitives_in` does.

    Args:
        folder: returns where the files are. A System that names no file need not have one itself.
    """
    entries = [extends] if isinstance(extends, str) else extends
    if not isinstance(entries, Sequence) or not all(isinstance(entry, str | Primitive) for entry in entries):
        raise UsageError(f"{where}: expected the name of a file, or a list of primitives", HINT)

    primitives = []
    for entry in entries:
        if isinstance(entry, Primitive):
            primitives.append(entry)
        elif ":" in entry and not entry.endswith(".py"):
            primitives.append(_workload_in(folder(), entry, where))
        else:
            primitives += primitives_in(folder() / entry, where)
    _check(primitives, where)
    return primitives


def faults_in_files(extends: str | Sequence[str], folder: Path) -> list[OwnFault]:
    """Return the faults in the files of an `extends` that `primitives_of` has accepted."""
    entries = [extends] if isinstance(extends, str) else extends
    return [fault for entry in entries if entry.endswith(".py") for fault in faults_in(module_at(folder / entry))]


def _workload_in(folder: Path, name: str, where: str) -> Primitive:
    """Load a workload such as "mine:Class" from a file in `folder`, and wrap it as a primitive."""
    module_name = name.rpartition(":")[0]
    path = folder / f"{module_name}.py"
    if not (module_name.isidentifier() and path.is_file()):
        hint = 'for a class in the file mine.py beside this one, write "mine:Class"'
        raise UsageError(f"{where}: the module of {name} is not in this folder", hint)
    return ClassPrimitive(class_in(module_at(path), name))


def primitives_in(path: Path, where: str) -> list[Primitive]:
    """Return the primitives in a Python file.

    Raises:
        UsageError: the file is missing, or its primitives are wrong.
        ContractError: its code fails.
    """
    if path.suffix != ".py" or not path.is_file():
        raise UsageError(f"{where}: {path} is not a Python file", 'name a file beside this one, such as "checks.py"')
    values = vars(module_at(path)).values()
    primitives = [*dict.fromkeys(value for value in values if isinstance(value, Primitive))]
    if not (primitives or faults_in(module_at(path))):
        raise UsageError(f"{where}: {path.name} has no variable that is a Primitive", HINT)
    _check(primitives, path.name)
    return primitives


def module_at(path: Path) -> ModuleType:
    """Return the module in a file, which may import its neighbours. Raise ContractError if its code fails."""
    with guarded(path.name):
        return _executed(path.resolve(), path.read_bytes())


@cache
def _executed(path: Path, source: bytes) -> ModuleType:
    """Run a file's source as a new module. The cache runs it again only if the source has changed."""
    # Many projects call their file checks.py, and one night may test several of them.
    module = ModuleType(f"{path.stem}_{zlib.crc32(bytes(path)):x}")
    module.__file__ = str(path)
    sys.modules[module.__name__] = module
    sys.path.insert(0, str(path.parent))
    try:
        exec(compile(source, path, "exec", dont_inherit=True), vars(module))  # noqa: S102 - the user has named it
    finally:
        sys.path.remove(str(path.parent))
    return module


def _check(primitives: Sequence[Primitive], where: str) -> None:
    names = [primitive.name for primitive in primitives]
    for primitive in primitives:
        if names.count(primitive.name) > 1:
            raise UsageError(f"{where}: two primitives have the name {primitive.name!r}", "rename one")
        if mistake := next(mistakes_in(primitive), ""):
            raise UsageError(f"{where}: the primitive {primitive.name!r} {mistake}", HINT)
