"""Finds the keys of a Compose file that kingslayer does not apply."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from kingslayer.clusters.systems.described.compose_volumes import Service, volumes_of

APPLIED: Final = frozenset(
    {
        "command", "configs", "container_name", "depends_on", "deploy", "domainname", "entrypoint", "env_file",
        "environment", "extends", "extra_hosts", "group_add", "healthcheck", "hostname", "image", "links", "networks",
        "profiles", "restart", "scale", "secrets", "tmpfs", "user", "volumes", "working_dir",
    }
)  # fmt: skip
_NESTED: Final = {
    "deploy": {"replicas", "mode"},
    "depends_on": {"condition", "required"},
    "networks": {"aliases", "ipv4_address"},
    "bind": {"create_host_path", "selinux"},
    "volume": set(),
    "tmpfs": set(),
}
"""The keys that are applied within a key. The last three belong to a volume."""
_KINDS: Final = ("bind", "volume", "tmpfs")


def not_applied(services: Mapping[str, Service], project: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return each key that has no effect on the nodes, with the services that have it."""
    found: dict[str, list[str]] = {}
    has_one_network = len({frozenset(service.get("networks") or ["default"]) for service in services.values()}) == 1
    for name, service in services.items():
        for key in dict.fromkeys([*_in_service(service, project), *["separate networks"] * (not has_one_network)]):
            found.setdefault(key, []).append(name)
    return dict(sorted(found.items()))


def _in_service(service: Service, project: Mapping[str, Any]) -> Iterator[str]:
    yield from (key for key, value in service.items() if key not in APPLIED and _is_set(key, value))
    yield from _within("deploy", service.get("deploy"))
    for key in ("depends_on", "networks"):
        for entry in given.values() if isinstance(given := service.get(key), dict) else ():
            yield from _within(key, entry)
    for entry in (entry for entry in service.get("volumes") or () if isinstance(entry, dict)):
        yield from (f"volumes.{key}" for kind in _KINDS for key in _within(kind, entry.get(kind)))
        if entry.get("type", "volume") not in _KINDS:
            yield f"volumes of type {entry['type']}"
    if ":" in str(service.get("tmpfs")):
        yield "the options of tmpfs"
    for volume in volumes_of(service):
        defined = (project.get("volumes") or {}).get(volume.source) or {}
        yield from (f"volumes.{volume.source}.{key}" for key in ("external", "driver_opts") if defined.get(key))
        if volume.is_left_out:
            yield f"the mount of {volume.source}"
        elif volume.is_read_only and not volume.is_mounted:
            yield f":ro of {volume.target}"
    if "host-gateway" in str(service.get("extra_hosts")):
        yield "host-gateway in extra_hosts"


def _within(key: str, table: Mapping[str, Any] | None) -> Iterator[str]:
    return (
        f"{key}.{name}" for name, value in (table or {}).items() if name not in _NESTED[key] and _is_set(name, value)
    )


def _is_set(key: str, value: Any) -> bool:
    return bool(value) and not key.startswith("x-")
