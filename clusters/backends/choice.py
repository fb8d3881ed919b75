"""Finds backends by the names that users type, and chooses one that works on this machine."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pkgutil import resolve_name
from typing import Final, Protocol, runtime_checkable

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Backend, System
from kingslayer.api.system_info import info_of
from kingslayer.border import ByName
from kingslayer.platforms import IS_LINUX, IS_POSIX
from kingslayer.platforms.needs import require_linux

BackendFactory = Callable[..., Backend]

BACKENDS: Final = ByName[BackendFactory](
    {
        "docker": "kingslayer.clusters.backends.docker:DockerBackend",
        "netns": "kingslayer.clusters.backends.netns:NetnsBackend",
        "ssh": "kingslayer.addons.ssh.backend:SshBackend",
        "simulated": "kingslayer.clusters.backends.simulated.backend:SimulatedBackend",
    }
)
_WITHOUT_PROGRAMS: Final = "kingslayer.clusters.backends.in_process:MemoryBackend"
"""The backend `simulated` of a system that says `has_programs=False`: its servers are objects in this process."""

SSH: Final = "ssh"
"""The backend that needs hosts. It is never chosen without them."""

SIMULATED: Final = "simulated"
"""The backend whose time is virtual. Only there does a seed replay its run exactly."""


@runtime_checkable
class HasHosts(Protocol):
    """A backend whose machines are the user's own, and outlast a run."""

    def host_count(self) -> int:
        """Return the number of machines."""

    def clean(self) -> tuple[list[str], list[str]]:
        """Remove what runs have left on the machines. Return what was removed, and what an active run still uses."""


def find_backend(name: str) -> BackendFactory:
    """Return the class of a backend.

    Raises:
        UsageError: there is no such backend.
    """
    if name in BACKENDS and name != SIMULATED and not IS_POSIX:  # Windows cannot even import it
        require_linux(f"the backend {name}")
    try:
        factory = BACKENDS[name]
    except ModuleNotFoundError as error:
        raise UsageError(
            f"the backend {name} needs the Python package {error.name}", f"pip install {error.name}"
        ) from error
    except KeyError:
        raise UsageError(f"unknown backend {name!r}", f"choose one of {', '.join(BACKENDS)}") from None
    return factory


def backend_on(hosts: str) -> HasHosts:
    """Return the backend for the machines that `--hosts` names. It has not connected to them.

    Raises:
        UsageError: the list of hosts is wrong.
    """
    backend = find_backend(SSH)("", hosts)
    assert isinstance(backend, HasHosts)
    return backend


def choose_backend(wanted: str, system: System, run_id: str, hosts: str = "") -> Backend:
    """Return a backend that works on this machine.

    Args:
        wanted: its name; "" takes the first that works of those that the system supports.
        system: what will run on it.
        run_id: unique to this process, for the names of machines.
        hosts: the machines of the user, which only the backend ssh uses.

    Raises:
        UsageError: the system does not support this backend.
        ClusterError: no backend works; the hint says for each what to do.
    """
    if hosts and wanted not in ("", SSH):
        raise UsageError(f"the backend {wanted} cannot be used with --hosts", "leave out --hosts, or use --backend ssh")
    if unknown := [name for name in system.backends if name not in BACKENDS]:
        hint = f"choose among {', '.join(BACKENDS)}"
        raise UsageError(f"the `backends` of {system.name} have the unknown name {unknown[0]!r}", hint)
    wanted = SSH if hosts else wanted
    names: Sequence[str] = (wanted,) if wanted else [name for name in system.backends if name != SSH]
    reasons = []
    for name in names:
        if name not in system.backends:
            find_backend(name)  # an unknown backend gets its own error
            hint = f"choose one of the `backends` that the system supports: {', '.join(system.backends)}"
            raise UsageError(f"{system.name} does not run on the backend {name}", hint)
        if name != SIMULATED and not IS_LINUX:
            # Real backends need Linux. Raise, unless the simulated backend may still be tried.
            if name == names[-1] or SIMULATED not in names:
                require_linux(f"the backend {wanted}" if wanted else f"a real cluster of {system.name}")
            continue

        is_in_memory = name == SIMULATED and not info_of(system).has_programs
        factory: BackendFactory = resolve_name(_WITHOUT_PROGRAMS) if is_in_memory else find_backend(name)
        backend = factory(run_id, hosts) if name == SSH else factory(run_id)
        unavailable = backend.probe()
        if unavailable is None:
            return backend
        reasons.append((name, unavailable))

    if wanted:
        raise ClusterError(f"the backend {wanted} cannot be used: {reasons[0][1].reason}", reasons[0][1].remedy)
    summary = "; ".join(f"{name}: {unavailable.reason}" for name, unavailable in reasons)
    hint = "; or ".join(unavailable.remedy for _, unavailable in reasons)
    raise ClusterError(f"no backend works on this machine ({summary})", hint)
