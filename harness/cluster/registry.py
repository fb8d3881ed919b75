"""Resolves a system name, such as "etcd:3.5.1" or a TOML file's path, to its System class."""

from __future__ import annotations

import importlib
import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Any, Final, Protocol, runtime_checkable

from kingslayer import workloads
from kingslayer.api.errors import ClusterError, HarnessError, UsageError, describe
from kingslayer.api.system_info import info_of, require_facts_in_info
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.cluster.own_faults import use_faults_of
from kingslayer.harness.run.signals.hooks import hook, is_users
from kingslayer.options.config import DESCRIPTION, RunConfig
from kingslayer.primitives.loading import load_primitives
from kingslayer.primitives.registry import LOADED, OWN

_DESCRIBED: Final = "kingslayer.clusters.systems.described.system:system_class"

_SHIPPED: Final = "kingslayer.clusters.systems.shared.server:ServerSystem"
_UPGRADING: Final = "kingslayer.clusters.systems.shared.upgrades:UpgradeSystem"

OF_WORKERS: Final[dict[str, Any]] = {}
"""The classes that this process has made of `Workers`, by the name of the system."""
UNNAMED: Final = "Workers-"
"""Begins the name of `Workers` that no other process can import."""
NAMING_HINT: Final = "make the Workers and their primitive variables of the test's module, and run the test again"


@runtime_checkable
class MakesSystem(Protocol):
    """A variable that can be named in place of a system's class, as `Workers` can."""

    def __kingslayer_system__(self, module: ModuleType) -> type:
        """Return the class of the system. `module` has the variable."""


def split_system(text: str) -> tuple[str, str]:
    """Split "etcd:3.5.1" or "my.module:MySystem:2.0" into name and version. The version "" is the default."""
    if described := re.fullmatch(r"(.*\.toml)(?::([^:/]*))?", text, re.DOTALL):
        return described[1], described[2] or ""
    name, _, version = text.partition(":")
    if name in SYSTEMS or not version:
        return name, version
    attribute, _, version = version.partition(":")
    return f"{name}:{attribute}", version


def find_system(name: str) -> Any:
    """Return the class of a system, and let this process know the primitives that it adds.

    Args:
        name: one of SYSTEMS, the path of a description, or "module:Class".

    Raises:
        UsageError: there is no such system.
    """
    system_class = _class_named(name)
    load_primitives(system_class)
    return system_class


def find_faults(system: str) -> None:
    """Let this thread's names of faults mean those of a system. Raises as `use_faults_of` does.

    A built-in system has none of its own, and is not imported. The run itself reports a class that is missing.
    """
    system_class = None
    if system.endswith(".toml"):
        system_class = find_system(system)
    elif ":" in system:
        with suppress(UsageError):
            system_class = find_system(system)
    use_faults_of(system_class)


def find_workload(system: str, name: str) -> workloads.WorkloadFactory:
    """Return a workload that is built in, or that a system adds. Raise UsageError if there is none."""
    if name in OWN or name not in workloads.every():  # another system may have a primitive of the same name
        find_system(system)  # loads this system's primitives
    return workloads.find(name)


def _class_named(name: str) -> Any:
    """Import the class of a built-in or a user's system, or build the class for a description."""
    if name in SYSTEMS:
        return _load(SYSTEMS[name])
    if name in OF_WORKERS:
        return OF_WORKERS[name]
    if name.endswith(".toml"):
        # Stored runs may now use this description's code, too; see bugs/named_code.py.
        LOADED.add(os.path.join(os.path.realpath(Path(name).parent), Path(name).name))
        return _load(_DESCRIBED)(name)
    if name.startswith(UNNAMED):
        raise UsageError(f"{name} exists only inside its test", NAMING_HINT)
    if ":" not in name:
        known = ", ".join(SYSTEMS)
        raise UsageError(
            f"unknown system {name!r}", f"choose one of {known}, or give your own system as FILE.toml or module:Class"
        )
    if str(Path.cwd()) not in sys.path:
        sys.path.insert(0, str(Path.cwd()))  # for modules in the user's folder
    try:
        found = _load(name)
    except (Exception, SystemExit) as error:  # the user's module may raise anything
        message = f"cannot import the system {name!r}: {describe(error)}"
        raise UsageError(message, "give module:Class; the module must be importable from the current folder") from error
    if isinstance(found, type):
        require_facts_in_info(found)
    if not callable(found) and isinstance(found, MakesSystem):
        OF_WORKERS[name] = found.__kingslayer_system__(sys.modules[name.partition(":")[0]])
    return OF_WORKERS.get(name, found)


def default_system() -> str:
    """Return the name of the default TOML file in the current folder, for commands that name no system.

    Raises:
        UsageError: the file does not exist.
    """
    if not Path(DESCRIPTION).exists():
        hint = (
            "name a system, such as etcd, or describe your own in a TOML file: `kingslayer new system "
            "NAME --toml` shows how"
        )
        raise UsageError(f"no SYSTEM was given, and there is no {DESCRIPTION} in this folder", hint)
    return DESCRIPTION


def nodes_min(name: str) -> int:
    """Return the minimum cluster size that a TOML system declares.

    For other systems return 1, without importing them.
    """
    return info_of(find_system(name)).nodes_min if name.endswith(".toml") else 1


def node_count(name: str) -> int | None:
    """Return how many nodes a system must have, as for a compose file; None if the user chooses."""
    return make_system(name, "", {}).node_count if name.endswith(".toml") or name in OF_WORKERS else None


def make_system(name: str, version: str, options: Mapping[str, Any]) -> Any:
    """Instantiate a system by name.

    Args:
        name: as for `find_system`.
        version: "" for the default.

    Raises:
        UsageError: there is no such system, version or option.
        ContractError: the class of a user raised an unexpected exception.
    """
    system_class = find_system(name)
    with hook(system_class, "__init__"):
        return system_class(version, options)


def is_simulated(config: RunConfig) -> bool:
    """Return whether a run uses the simulated backend, which has virtual time.

    Raises:
        UsageError: there is no such system.
    """
    if config.hosts:
        return False
    if config.backend:
        return config.backend == SIMULATED
    # A system lists its default backend first.
    backends = system_of(config).backends
    return [*backends][:1] == [SIMULATED]


def system_of(config: RunConfig) -> Any:
    """Instantiate a run's system with its seed, its options, and the user's build if there is one.

    From now on, this thread's names of faults mean those of that system.

    Raises:
        UsageError: as `make_system`; or the system would ignore the build.
    """
    system_class = find_system(config.system)
    use_faults_of(system_class)
    builds = {key: getattr(config, key) for key in ("binary", "image", "upgrade_to") if getattr(config, key)}
    if config.binary and config.image:
        raise UsageError(
            "--binary and --image cannot be used together, because each chooses the server to test",
            "give only one of them",
        )
    for key in builds:
        if key == "upgrade_to" and info_of(system_class).is_described:
            continue  # a described system checks the option itself
        # Only systems with these base classes read the option. Any other would silently test its usual build.
        required_base = _UPGRADING if key == "upgrade_to" else _SHIPPED
        if not (isinstance(system_class, type) and issubclass(system_class, _load(required_base))):
            what = f"{config.system} cannot use --{key.replace('_', '-')}"
            raise UsageError(what, "leave out the option: it works only with built-in systems such as etcd")
    return make_system(config.system, config.version, {"seed": config.seed} | config.options | builds)


def obtainable(system: Any) -> Any:
    """Return the system, or a fallback version if a built-in system's default cannot be downloaded."""
    return system.obtainable() if not is_users(system) and isinstance(system, _load(_SHIPPED)) else system


def missing_client(system: Any) -> UsageError | None:
    """Return the error for a built-in client whose library is not installed."""
    return system.missing_client() if hasattr(system, "missing_client") else None


def version_for_batch(config: RunConfig) -> str:
    """Return the system version for all runs of a session. The default is downloaded to check that it is available."""
    system = system_of(config)
    with suppress(ClusterError):  # the runs report it, or happen on machines that can download
        # Download nothing for a system that needs no download, or whose runs will fail for lack of a client library.
        if not (is_users(system) or missing_client(system) or is_simulated(config)):
            system = obtainable(system)
    return getattr(system, "version", "")  # Session.find explains what a user's class lacks


def own_default_version(name: str) -> str | None:
    """Return the version that a user's system has unless a run names one; None for a built-in or a missing system."""
    if name not in SYSTEMS:
        with suppress(HarnessError):
            return str(getattr(make_system(name, "", {}), "version", ""))
    return None


def _load(path: str) -> Any:
    """Import "module:attribute". Systems are named by such strings, so that a run imports only its own."""
    module, _, attribute = path.partition(":")
    return getattr(importlib.import_module(module), attribute)
