"""Keeps a stored run from loading a workload, an `extends` or a fault that neither the checkout nor the command names.

A downloaded artifact often lies inside the checkout, and may have any files. So a file in a subfolder speaks for the
checkout only if git tracks it, or if it is a regression case.
"""

from __future__ import annotations

import configparser
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.bugs import cases
from kingslayer.harness.cluster.own_faults import load_file
from kingslayer.harness.cluster.registry import find_system, split_system
from kingslayer.harness.run.commits import git
from kingslayer.harness.run.store import HISTORY, RUN
from kingslayer.nemesis.families.admin import ACTIONS
from kingslayer.options.config import DESCRIPTION, RunConfig
from kingslayer.options.settings_files import read_toml
from kingslayer.primitives.registry import LOADED
from kingslayer.text.quoting import command_line
from kingslayer.workloads.own.classes import load_class

_SETTINGS: Final = ("*.toml", "*.ini", "setup.cfg")
_NAMING_KEY: Final = re.compile(r"extends|systems|workloads?|addopts|cluster_\w+")
"""The keys of descriptions, nights and pytest. `system` is not among them: `triage` copies it into known.toml."""
_WORD: Final = re.compile(r"""[^\s"',=\[\]]+""")


def load_named(name: str) -> None:
    """Load a description, a workload or a file of faults that the command names. Raise UsageError if there is none."""
    if name.endswith(".toml"):
        find_system(name)
    elif name.endswith(".py"):
        load_file(Path(name))
    elif ":" in name:
        load_class(name)
    else:
        raise UsageError(
            f"--load {name} is not valid",
            "give a description as FILE.toml, a workload as module:Class, or faults as FILE.py",
        )


def require_named(config: RunConfig, run: Path) -> None:
    """Raise UsageError if repeating a stored run would load code that only the run names."""
    unnamed = []
    system, _ = split_system(config.system)
    if system.endswith(".toml") and not _is_description_allowed(Path(system)):
        unnamed.append(system)
    if config.workload_file() and not _is_workload_allowed(config.workload):
        unnamed.append(config.workload)

    if unnamed:
        flags = command_line([f"--load={name}" for name in unnamed])
        what = f"{run} needs the code of {' and '.join(unnamed)}, which no file of this checkout names"
        raise UsageError(what, f"if you trust that code, repeat the command with {flags}")


def load_workload_of(config: RunConfig) -> None:
    """Load the user's workload of a stored run, if the checkout names it and has it."""
    if config.workload_file() and _is_workload_allowed(config.workload):
        with suppress(UsageError):  # the check then says that the code is missing
            load_class(config.workload)


def _is_workload_allowed(name: str) -> bool:
    return name in LOADED or any(name in _names_in(file) for file in _checkout_files())


def _is_description_allowed(path: Path) -> bool:
    """Return whether a description has no code, is already loaded, or is in or named by the checkout's files."""
    if not _has_own_code(_content(path)):
        return True
    if str(_place(path)) in LOADED:
        return True

    for file in _checkout_files():
        folder = Path.cwd() if cases.is_case(file) else file.parent
        named = [folder / split_system(name)[0] for name in _names_in(file)]
        # `extends` is relative to the description, so a link to it from another folder would load other code.
        if _place(path) in map(_place, (file, *named)):
            return True
    return False


def _has_own_code(description: Mapping[str, Any]) -> bool:
    """Return whether a description has `extends` or own faults."""
    actions = description.get("actions")
    has_short_form = isinstance(actions, Mapping) and not actions.keys() <= {*ACTIONS}
    return bool(description.get("extends") or description.get("faults") or has_short_form)


def _place(path: Path) -> Path:
    """Return the path with symlinks resolved in its folder, but not in its last component."""
    return Path(os.path.realpath(path.parent), path.name)


def _checkout_files() -> Iterator[Path]:
    """Yield the descriptions, nights, cases and pytest settings of the present checkout."""
    here = Path.cwd()
    files = [file for pattern in _SETTINGS for file in here.glob(pattern)]
    files += [folder / DESCRIPTION for folder in here.parents]
    files += cases.case_files([cases.FOLDER])
    tracked = git(here, "ls-files", "-z", "--", *(f":/{pattern}" for pattern in _SETTINGS)) or ""
    files += [_place(here / name) for name in tracked.split("\0") if name]

    for file in files:
        is_in_run = any((folder / RUN).exists() and (folder / HISTORY).exists() for folder in file.parents)
        if file.is_file() and not is_in_run:
            yield file


def _names_in(file: Path) -> list[str]:
    """Return the words with which a file may name systems and workloads."""
    content = _content(file)
    if not cases.is_case(file):
        return [*_named_words(content)]
    # The rest of a case is copied from a run unchecked.
    run = content.get("run")
    return [str(run.get(key)) for key in ("system", "workload")] if isinstance(run, dict) else []


def _named_words(content: object) -> Iterator[str]:
    """Yield the words in the values of all keys that match `_NAMING_KEY`, at any depth."""
    if isinstance(content, list):
        for item in content:
            yield from _named_words(item)
    elif isinstance(content, Mapping):
        for key, value in content.items():
            yield from _WORD.findall(str(value)) if _NAMING_KEY.fullmatch(key) else _named_words(value)


def _content(file: Path) -> Mapping[str, Any]:
    """Return the tables of a TOML or INI file; no tables if the file cannot be read."""
    with suppress(HarnessError, configparser.Error, UnicodeError):
        if file.name.endswith(".toml"):
            return read_toml(file, dict[str, Any])
        parser = configparser.ConfigParser(interpolation=None)
        parser.read(file, encoding="utf-8")
        return parser
    return {}
