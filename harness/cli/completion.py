"""Completion in the shell. click completes commands and flags; this completes the names that they take."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import click
from click.shell_completion import CompletionItem

VARIABLE: Final = "_KINGSLAYER_COMPLETE"
"""The shell sets it when it asks for completions."""


def how_to_enable() -> str:
    """Return the configuration file of the user's shell, and below it the line that enables completion."""
    shell = Path(os.environ.get("SHELL", "")).name
    if shell == "fish":
        return f"~/.config/fish/completions/kingslayer.fish:\n    {VARIABLE}=fish_source kingslayer | source"
    shell = shell if shell == "zsh" else "bash"
    return f'~/.{shell}rc:\n    eval "$({VARIABLE}={shell}_source kingslayer)"'


def complete(_: click.Context, parameter: click.Parameter, typed: str) -> list[CompletionItem]:
    """Return the values of a parameter that begin with what is typed; files if it takes no names."""
    before, comma, last = typed.rpartition(",")
    names = [f"{before}{comma}{name}" for name in _names(parameter.name) if name.startswith(last)]
    return [*map(CompletionItem, names)] or [CompletionItem(typed, type="file")]


def _names(key: str | None) -> Iterable[str]:
    if key in ("system", "systems"):
        from kingslayer.clusters.systems import SYSTEMS

        return SYSTEMS
    if key == "workload":
        from kingslayer.workloads import every

        return every()
    if key == "nemesis":
        from kingslayer.nemesis import FAMILIES

        return [*FAMILIES, "common", "connections", "all", "none"]
    if key == "backend":
        from kingslayer.clusters.backends.choice import BACKENDS

        return BACKENDS
    return ()
