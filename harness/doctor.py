"""What this machine can do, and the command for each thing that it lacks. Nothing is downloaded or changed."""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
from collections.abc import Iterator, Mapping
from importlib.util import find_spec
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends import engine, engine_runs
from kingslayer.clusters.backends.choice import find_backend
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.distributions import install_command
from kingslayer.clusters.packages.debian import find_mirror
from kingslayer.clusters.packages.sources import MIRROR, conda_client
from kingslayer.harness.sandboxes.exact import images, tools
from kingslayer.platforms import IS_LINUX, IS_POSIX
from kingslayer.platforms.needs import GET_LINUX
from kingslayer.text.extras import CLIENTS, install_extra

EXTRAS: Final[Mapping[str, tuple[str, str]]] = {
    **CLIENTS,
    "serve": ("uvicorn", "kingslayer serve"),
    "parquet": ("pyarrow", "Parquet files"),
    "dask": ("distributed", "nights on dask"),
}
"""By optional dependency of kingslayer: a module of it, and what needs it."""
FREE_MB_MIN: Final = 1000


class Ability(NamedTuple):
    """One thing that this machine can do or lacks.

    Attributes:
        name: such as "backend docker".
        detail: what was found, or why it is missing.
        remedy: what would change that; "" if nothing is missing.
    """

    name: str
    detail: str = ""
    remedy: str = ""


def examine() -> Iterator[Ability]:
    """Yield the abilities of this machine, as they are found."""
    yield Ability("simulated runs", f"Python {platform.python_version()}; checking of histories, too")
    yield from _on_linux() if IS_LINUX else _without_linux()
    if IS_POSIX:
        yield from _sources()
    for extra, (module, purpose) in EXTRAS.items():
        found = find_spec(module) and module
        yield _either(purpose, found, f"{module} is not installed", install_extra(extra))


def _without_linux() -> Iterator[Ability]:
    yield _either("Maelstrom, team", IS_POSIX and "in local processes", "they need Linux or macOS", GET_LINUX)
    in_engine = IS_POSIX and _in_engine()
    lacking = "they need Linux or a Docker engine" if IS_POSIX else "they need Linux"
    yield _either("real clusters", in_engine, lacking, "start Docker Desktop" if IS_POSIX else GET_LINUX)
    yield Ability("workers in processes", "they need Linux, and so do job queues; workers in threads work", GET_LINUX)


def _on_linux() -> Iterator[Ability]:
    """Yield the abilities of a Linux machine: its backends, faults, and exact runs."""
    from kingslayer.clusters.backends.namespaces import may_trace  # Windows cannot import it

    has_disks = False
    has_docker = False
    working: dict[str, Backend] = {}
    for backend in (find_backend(name)("0") for name in ("docker", "netns")):
        lacking = backend.probe()
        if lacking and backend.name == "docker" and (in_engine := _in_engine()):
            has_disks = not engine.is_rootless()
            has_docker = True
            yield Ability("backend docker", in_engine)
            continue
        if not lacking:
            working[backend.name] = backend
        has_docker |= not lacking and backend.name == "docker"
        has_disks |= not lacking and "disk" not in backend.lacks
        detail_and_remedy = lacking or [backend.describe()]
        yield Ability(f"backend {backend.name}", *detail_and_remedy)
    yield _either("backend ssh", shutil.which("ssh"), "ssh is not installed", install_command("openssh-client"))
    if working:
        yield Ability("default backend", _default_backend(working))

    needs_docker = "netns" not in working or "disk" in working["netns"].lacks
    where = "loop devices, only on the backend docker" if needs_docker else "loop devices"
    loops = has_disks and os.path.exists("/dev/loop-control") and where
    no_loops = "they need loop devices, and Docker or root"
    yield _either("faults power, disk", loops, no_loops, "sudo modprobe loop; then use Docker, or run as root")

    from kingslayer.clusters.agent.seccomp import obstacle  # Windows cannot import it

    reason = obstacle()
    yield _either("crash-point, lag", not reason and "seccomp", reason, "see `kingslayer docs platforms`")

    cpu = platform.machine()
    unsupported_cpu = f"it needs x86_64 or aarch64, and so do function points; this is {cpu}"
    if has_docker or may_trace():
        yield _either("fault clock", cpu in ("x86_64", "aarch64") and cpu, unsupported_cpu, "use such a machine")
    else:
        untraced = "it needs the capability SYS_PTRACE, and so do crash points and function points"
        yield Ability("fault clock", untraced, "start this container with --cap-add SYS_PTRACE")
    yield from _exact()


def _default_backend(working: Mapping[str, Backend]) -> str:
    """Say which of these backends a described server gets; see default_backend.py."""
    if "netns" not in working:
        return "docker"
    if "docker" not in working:
        return "netns"
    if "disk" in working["netns"].lacks:
        return "docker; netns for a server that boots only there, as `kingslayer try` shows"
    return "netns for a description, docker for a built-in system"


def _exact() -> Iterator[Ability]:
    """Yield whether exact runs are possible, and what the cache has of them."""
    if lacking := tools.lack():
        yield Ability("--exact", lacking, "use such a machine")
        return
    with contextlib.suppress(ClusterError):  # `_sources` reports a cache that cannot be used
        cached_images, size = images.usage()
        qemu = f"QEMU {tools.QEMU.version} and Linux {tools.KERNEL.version} from Debian"
        is_obtainable = cached_images or find_mirror() or isinstance(engine.look(), str)
        detail = is_obtainable and f"{qemu}; {size // 10**6:,} MB of images"
        yield _either("--exact", detail, f"it needs {qemu}, and there is no apt for that", install_command("docker"))


def _in_engine() -> str:
    """Return how real clusters run if the harness must go into the Docker engine; else ""."""
    if not engine_runs.is_apart():
        return ""
    from kingslayer.harness.sandboxes.engine.sandbox import EngineSandbox

    return EngineSandbox().describe()


def _sources() -> Iterator[Ability]:
    """Yield where servers can come from, and the room for them."""
    mirror = os.environ.get(MIRROR, "")
    releases = (
        mirror != "none" and f"etcd, ZooKeeper, NATS, Consul and Kubernetes from {mirror or 'their sites'} (not tried)"
    )
    yield _either("upstream releases", releases, f"{MIRROR} is none", f"unset {MIRROR}")

    has_engine = isinstance(engine.look(), str)
    sources = {"this host's apt": find_mirror(), "Debian's image": has_engine, "conda-forge": conda_client()}
    found = ", ".join(name for name, works in sources.items() if works)
    lacking = "they come from Debian or conda-forge, and there is no client for either"
    yield _either("Redis, Java", found and f"from {found}", lacking, f"{install_command('docker')}, or get micromamba")
    yield _either("--image", has_engine and "from the Docker engine", "no engine answers", "see backend docker")
    try:
        free_mb = shutil.disk_usage(folder := cache_folder()).free // 10**6
    except ClusterError as error:
        yield Ability("cache", error.message, error.hint)
    else:
        room = f"{folder}, {free_mb:,} MB free"
        yield _either("cache", free_mb >= FREE_MB_MIN and room, room, "export XDG_CACHE_HOME=/a/folder/with/room")


def _either(name: str, found: object, lacking: str, remedy: str) -> Ability:
    """Return an ability with `found` as its detail. If `found` is falsy, return it as lacking, with the remedy."""
    return Ability(name, str(found)) if found else Ability(name, lacking, remedy)
