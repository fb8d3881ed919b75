"""Loads the primitives that a system names with `extends`."""

from __future__ import annotations

import inspect
import sys
import zlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.api.system_info import info_of
from kingslayer.primitives.mistakes import mistakes_in
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.registry import OWN
from kingslayer.primitives.user_code import guarded

HINT: Final = "see `kingslayer docs how-to-extend`"


def load_primitives(system: object) -> list[str]:
    """Let this process know the primitives of a System or of its class, and return their names."""
    primitives = info_of(system).extends
    system_class = system if isinstance(system, type) else type(system)
    where = f"{system_class.__name__}: extends"
    if isinstance(primitives, str):
        primitives = primitives_in(Path(inspect.getfile(system_class)).parent / primitives, where)
    else:
        _check(primitives, where)
    OWN.update({primitive.name: primitive for primitive in primitives})
    return [primitive.name for primitive in primitives]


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
    if not primitives:
        raise UsageError(f"{where}: {path.name} has no variable that is a Primitive", HINT)
    _check(primitives, path.name)
    return primitives


def module_at(path: Path) -> ModuleType:
    """Return the module in a file, which may import its neighbours. Raise ContractError if its code fails."""
    with guarded(path.name):
        return _executed(path.resolve(), path.read_bytes())


@cache
def _executed(path: Path, source: bytes) -> ModuleType:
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
    if not isinstance(primitives, Sequence) or not all(isinstance(item, Primitive) for item in primitives):
        raise UsageError(f"{where}: expected the name of a file, or a list of primitives", HINT)
    names = [primitive.name for primitive in primitives]
    for primitive in primitives:
        if names.count(primitive.name) > 1:
            raise UsageError(f"{where}: two primitives have the name {primitive.name!r}", "rename one")
        if mistake := next(mistakes_in(primitive), ""):
            raise UsageError(f"{where}: the primitive {primitive.name!r} {mistake}", HINT)
