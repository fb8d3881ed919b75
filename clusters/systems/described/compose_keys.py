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
    services_by_key: dict[str, list[str]] = {}
    # All machines share one network here, which matters only if the file separates its services.
    has_one_network = len({frozenset(service.get("networks") or ["default"]) for service in services.values()}) == 1
    for name, service in services.items():
        keys = list(_unapplied_in_service(service, project))
        if not has_one_network:
            keys.append("separate networks")
        for key in dict.fromkeys(keys):
            services_by_key.setdefault(key, []).append(name)
    return dict(sorted(services_by_key.items()))


def _unapplied_in_service(service: Service, project: Mapping[str, Any]) -> Iterator[str]:
    """Yield a label for each setting of a service that kingslayer does not apply."""
    yield from (key for key, value in service.items() if key not in APPLIED and _is_set(key, value))
    yield from _unapplied_within("deploy", service.get("deploy"))
    for key in ("depends_on", "networks"):
        entries = service.get(key)
        if isinstance(entries, dict):  # the short syntax is a list, and has no further keys
            for entry in entries.values():
                yield from _unapplied_within(key, entry)

    for entry in (entry for entry in service.get("volumes") or () if isinstance(entry, dict)):
        yield from (f"volumes.{key}" for kind in _KINDS for key in _unapplied_within(kind, entry.get(kind)))
        if entry.get("type", "volume") not in _KINDS:
            yield f"volumes of type {entry['type']}"
    # Options follow a colon, as in "/run:size=64m".
    if ":" in str(service.get("tmpfs")):
        yield "the options of tmpfs"

    for volume in volumes_of(service):
        defined = (project.get("volumes") or {}).get(volume.source) or {}
        yield from (f"volumes.{volume.source}.{key}" for key in ("external", "driver_opts") if defined.get(key))
        # A source such as a socket cannot be copied to a node. And only copies of the host's files are made read-only.
        if volume.is_left_out:
            yield f"the mount of {volume.source}"
        elif volume.is_read_only and not volume.is_mounted:
            yield f":ro of {volume.target}"
    if "host-gateway" in str(service.get("extra_hosts")):
        yield "host-gateway in extra_hosts"


def _unapplied_within(key: str, table: Mapping[str, Any] | None) -> Iterator[str]:
    """Yield the keys of the nested table `key` that are set but not applied, such as "deploy.resources"."""
    return (
        f"{key}.{name}" for name, value in (table or {}).items() if name not in _NESTED[key] and _is_set(name, value)
    )


def _is_set(key: str, value: Any) -> bool:
    """Return whether a key means anything to Compose, which ignores extensions such as `x-common`."""
    return bool(value) and not key.startswith("x-")
