"""Fits the paths of a run from another folder or machine to the present checkout."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path, PurePath
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig


def portable(config: RunConfig, ran_in: str = "") -> RunConfig:
    """Return a run's configuration with the files of the current folder, in place of those of the folder `ran_in`."""
    if config.subject != CLUSTER:
        return config
    fields = [option.field for option in OPTIONS.values() if option.is_path]
    if config.system.endswith(".toml"):
        fields.append("system")
    paths = {field: _relative_to_checkout(getattr(config, field), ran_in) for field in fields}
    return replace(config, replay="", trial_facets=(), **paths)


def seen_from_here(config: RunConfig, run: Path) -> RunConfig:
    """Return a stored run with the path of its description from the current folder, which may be above or below it."""
    if config.subject != CLUSTER or not config.system.endswith(".toml"):
        return config
    # Search upwards from the run's folder only if that lies inside the current folder.
    is_run_below_here = run.resolve().is_relative_to(Path.cwd())
    project = project_of(config, Path(), run) if is_run_below_here else project_of(config, Path())
    return config if project == Path.cwd() else replace(config, system=os.path.relpath(project / config.system))


def on_build(config: RunConfig, fields: Mapping[str, Any]) -> RunConfig:
    """Return `config` with `fields` changed. A new version, binary or image replaces the run's whole build."""
    if fields.keys() & {"version", "binary", "image"}:
        config = replace(config, binary="", image="")
    if "backend" in fields:  # only a backend that kingslayer has chosen may show the user's files
        config = replace(config, has_open_view=UNSET)
    return replace(config, **fields)


def _relative_to_checkout(name: str, ran_in: str) -> str:
    """Return a path relative to the run's folder `ran_in` or to the current folder if possible, else unchanged."""
    path = PurePath(name)
    if not path.is_absolute():
        return name
    # A run in "/" has the whole machine below it, and not a checkout.
    folders = [PurePath(folder) for folder in (ran_in, os.getcwd()) if PurePath(folder).name]
    relative_paths = [path.relative_to(folder) for folder in folders if path.is_relative_to(folder)]
    if not relative_paths and not os.path.exists(path):
        # The run's folder is not recorded, or elsewhere. Take the longest tail of the path that is a file here.
        suffixes = (PurePath(*path.parts[start:]) for start in range(1, len(path.parts)))
        relative_paths = [suffix for suffix in suffixes if os.path.isfile(suffix)]
    if not relative_paths:
        return name
    return str(relative_paths[0]) if path.suffix == ".toml" else f"./{relative_paths[0]}"


def runnable(config: RunConfig, log: Callable[[str], None]) -> RunConfig:
    """Return a run on its own backend if that works here, and otherwise on the default one.

    Raises:
        HarnessError: the run is not possible in this checkout.
    """
    subject_kind = kind_of(config)
    try:
        subject_kind.check(config)
    except ClusterError:
        if not config.backend:
            raise
        log(f"the backend {config.backend} does not work here, so another one is used")
        config = replace(config, backend="")
        subject_kind.check(config)
    return config


def project_of(config: RunConfig, *starts: Path, exists: Callable[[Path], bool] = os.path.exists) -> Path:
    """Return the folder to which a run's paths are relative.

    It searches upwards from each of `starts` for the user's file that the run needs, such as its description. The
    search ends at the root of a git repository. If no folder has the file, the result is the current folder.
    """
    name = _own_file(config)
    if name and not os.path.isabs(name):
        for start in starts:
            for folder in (start.absolute(), *start.absolute().parents):
                if exists(folder / name):
                    return folder
                if os.path.exists(folder / ".git"):
                    break
    return Path.cwd()


def _own_file(config: RunConfig) -> str:
    """Return a file of the user's that a run needs; an empty string if there is none."""
    if config.subject != CLUSTER:
        replay_arguments = (word.strip("'").partition("::")[0] for word in config.replay.split())
        test_file = next((name for name in replay_arguments if name.endswith((".py", ".toml"))), "")
        return str(config.subject_options.get("bin", test_file))
    if config.system in SYSTEMS:
        return config.binary
    if config.system.endswith(".toml"):
        return config.system
    module = config.system.partition(":")[0]
    return module.replace(".", "/") + ".py"
