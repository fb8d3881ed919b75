"""Fits the paths of a run from another folder or machine to the present checkout."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path, PurePath
from typing import Any

from msgspec.structs import replace

from kingslayer.clusters.systems import SYSTEMS
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig


def portable(config: RunConfig) -> RunConfig:
    """Return a run's configuration with the files of the current folder, in place of those where it ran."""
    if config.subject != CLUSTER:
        return config
    paths = {option.field: _here(getattr(config, option.field)) for option in OPTIONS.values() if option.is_path}
    if config.system.endswith(".toml"):
        paths["system"] = _here(config.system)
    return replace(config, replay="", trial_facets=(), **paths)


def on_build(config: RunConfig, fields: Mapping[str, Any]) -> RunConfig:
    """Return a run with other fields. A version, a binary or an image among them replaces the run's whole build."""
    if fields.keys() & {"version", "binary", "image"}:
        config = replace(config, binary="", image="")
    return replace(config, **fields)


def _here(name: str) -> str:
    """Return the longest end of an absolute path that is a file below the current folder; otherwise the path."""
    path = PurePath(name)
    if path.is_absolute():
        for start in range(1, len(path.parts)):
            end = PurePath(*path.parts[start:])
            if os.path.isfile(end):
                return str(end) if end.suffix == ".toml" else f"./{end}"
    return name


def project_of(config: RunConfig, *starts: Path) -> Path:
    """Return the folder to which a run's paths are relative: the nearest one at or above a start that has its file.

    The search ends at the root of a git repository. Without a result, it is the current folder.
    """
    name = _own_file(config)
    if name and not os.path.isabs(name):
        for start in starts:
            for folder in (start.absolute(), *start.absolute().parents):
                if os.path.exists(folder / name):
                    return folder
                if os.path.exists(folder / ".git"):
                    break
    return Path.cwd()


def _own_file(config: RunConfig) -> str:
    """Return a file of the user's that a run needs; an empty string if there is none."""
    if config.subject != CLUSTER:
        names = (word.strip("'").partition("::")[0] for word in config.replay.split())
        script = next((name for name in names if name.endswith((".py", ".toml"))), "")
        return str(config.subject_options.get("bin", script))
    if config.system in SYSTEMS:
        return config.binary
    if config.system.endswith(".toml"):
        return config.system
    return config.system.partition(":")[0].replace(".", "/") + ".py"
