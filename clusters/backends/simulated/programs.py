"""Finds the program that a command line starts, to run it in this process."""

from __future__ import annotations

import importlib.util
import runpy
from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

from kingslayer.errors import ContractError

ENTRY: Final = "simulated"
"""A program that can be simulated has this coroutine."""

Program = Callable[[Sequence[str], Mapping[str, str]], Coroutine[Any, Any, int | None]]
"""Runs a program. It takes its arguments and its environment, and returns the exit code."""


def program_of(argv: Sequence[str]) -> tuple[Program, Sequence[str]]:
    """Return the program of a command line, and its arguments.

    Args:
        argv: such as ["python3", "server.py", "--port=80"] or ["python3", "-m", "server"].

    Raises:
        ContractError: the program cannot be simulated.
    """
    if not Path(argv[0]).name.startswith("python") or len(argv) < 2:
        raise ContractError(f"{argv[0]} cannot be simulated: it is no program of Python", "use another --backend")
    is_module = argv[1] == "-m"
    name, arguments = (argv[2], argv[3:]) if is_module else (argv[1], argv[2:])
    if is_module:
        found = importlib.util.find_spec(f"{name}.__main__") if _is_package(name) else None
        module = vars(importlib.import_module(found.name if found else name))
    else:
        module = runpy.run_path(name)
    if ENTRY not in module:
        message = f"{name} cannot be simulated: it has no coroutine {ENTRY}(arguments, environment)"
        raise ContractError(message, "docs/how-to-simulate.md shows an example")
    return cast(Program, module[ENTRY]), arguments


def _is_package(name: str) -> bool:
    found = importlib.util.find_spec(name)
    return found is not None and found.submodule_search_locations is not None
