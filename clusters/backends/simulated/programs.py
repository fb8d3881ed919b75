"""Finds the program that a command line starts, to run it in this process."""

from __future__ import annotations

import importlib.util
import inspect
import re
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import nullcontext, redirect_stdout
from importlib.machinery import SourceFileLoader
from itertools import dropwhile
from pathlib import Path
from typing import Any, Final, cast

from kingslayer.api.errors import ContractError
from kingslayer.clusters.backends.simulated.modules import OwnModules, place_of

ENTRY: Final = "simulated"
"""A program that can be simulated has this coroutine."""

_SWITCH: Final = re.compile(r"-[BEIOPbqsu]+")
"""Options of Python itself, such as -u. A simulation ignores them."""

Program = Callable[[Sequence[str], Mapping[str, str]], Coroutine[Any, Any, int | None]]
"""Runs a program. It takes its arguments and its environment, and returns the exit code."""


def program_of(argv: Sequence[str]) -> tuple[Program, Sequence[str], OwnModules | None]:
    """Return the program of a command line, its arguments, and its modules.

    The modules are None for a program of kingslayer. It keeps no state in them, and new imports would be slow.

    Args:
        argv: such as ["python3", "server.py", "--port=80"] or ["python3", "-m", "server"].

    Raises:
        ContractError: the program cannot be simulated.
    """
    words = [*dropwhile(_SWITCH.fullmatch, argv[1:])]
    is_module = words[:1] == ["-m"]
    names_no_program = len(words) <= is_module
    if not Path(argv[0]).name.startswith("python") or names_no_program:
        hint = "start it as `python3 FILE` or `python3 -m MODULE`, or use another --backend"
        raise ContractError(f"{argv[0]} cannot be simulated: this command does not start a Python program", hint)

    name, *arguments = words[is_module:]  # skips "-m"
    if not is_module and Path(name).is_dir():
        name = str(Path(name, "__main__.py"))
    place = place_of(importlib.util.find_spec(name.partition(".")[0])) if is_module else Path(name)
    if place is None or not place.exists():
        hint = "give the full path of a file, or a module that kingslayer can import"
        raise ContractError(f"{name} cannot be simulated: there is no such program", hint)

    modules = None if name.startswith("kingslayer.") else OwnModules(place)
    try:
        with modules or nullcontext(), redirect_stdout(sys.stderr):  # stdout is for the verdict
            module_globals = _import_main(name) if is_module else _import_script(name)
    except SyntaxError as error:
        where = f"{error.filename}:{error.lineno}"
        raise ContractError(f"{name} cannot be simulated: {error.msg} at {where}", "correct that line") from None

    if ENTRY not in module_globals:
        message = f"{name} cannot be simulated: it has no coroutine {ENTRY}(arguments, environment)"
        raise ContractError(message, "`kingslayer docs simulator` shows an example")
    try:
        inspect.signature(module_globals[ENTRY]).bind(arguments, {})
    except TypeError:
        hint = f"define it as `async def {ENTRY}(arguments, environment)`"
        raise ContractError(f"{name} cannot be simulated: {ENTRY} does not take two arguments", hint) from None
    return cast(Program, module_globals[ENTRY]), arguments, modules


def _import_main(name: str) -> Mapping[str, Any]:
    """Return the globals of the module that `python -m` would run."""
    module = importlib.import_module(name)
    if hasattr(module, "__path__") and importlib.util.find_spec(f"{name}.__main__"):
        module = importlib.import_module(f"{name}.__main__")
    return vars(module)


def _import_script(path: str) -> Mapping[str, Any]:
    """Return the globals of a script. It becomes a module, so that `pickle` finds its classes."""
    loader = SourceFileLoader("__simulated__", path)
    spec = importlib.util.spec_from_loader(loader.name, loader)
    assert spec is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[loader.name] = module
    exec(compile(loader.get_data(path), path, "exec", dont_inherit=True), vars(module))  # noqa: S102 (the user's program)
    return vars(module)
