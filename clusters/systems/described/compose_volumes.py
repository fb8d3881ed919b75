"""The volumes, secrets and configs of a Compose service.

Each node gets its own copy of a mounted file or folder, with its content, owners and modes. Any other volume starts
with the image's content at that path, and so does a mounted folder that does not exist. A volume or working folder that
the image lacks belongs to the server's user. A tmpfs is empty at each start. Secrets and configs come from a file, from
`content` or from a variable.

Running containers share no files. So a shared volume that starts empty is refused, unless its name or path says that it
holds logs. A shared file, or a shared folder with files, is refused if a server stores data in it during the boot. What
a one-shot service writes into a volume, up to 4 MiB, reaches the services that mount the volume.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Any, Final, NamedTuple

SCHEMAS: Final = "/docker-entrypoint-initdb.d"
"""The folder of a database image's init scripts. Servers only read it, even without :ro."""
_OF_THE_HOST: Final = re.compile(r"/|/(dev|proc|sys|var/lib/docker)(/.*)?|(/var)?/run")
"""Matches the host's system folders, which are not copied for a service that mounts them for writing."""
_LOGS: Final = re.compile(r"(\A|[/_.-])logs?(\Z|[/_.-])")

Service = Mapping[str, Any]
"""A service as `docker compose config` prints it."""


class ComposeVolume(NamedTuple):
    """A volume of a service. An anonymous one has no source."""

    source: str
    target: str
    is_read_only: bool = False
    is_tmpfs: bool = False

    @property
    def is_mounted(self) -> bool:
        """Whether the node gets a copy of a file or folder of this host. Other volumes start with the image's files."""
        # Compose prints a host's path as an absolute one, so any other source names a volume. "/" is too large to copy.
        if not os.path.isabs(self.source) or self.source == "/":
            return False
        if os.path.isfile(self.source) or (os.path.isdir(self.source) and not self.may_hold_data):
            return True

        # A writable folder is copied only if this user can read it, and it is no system folder such as /proc.
        is_readable = os.path.isdir(self.source) and os.access(self.source, os.R_OK | os.X_OK)
        return is_readable and not _OF_THE_HOST.fullmatch(self.source)

    @property
    def is_left_out(self) -> bool:
        """Whether the source exists, but cannot be copied, as a socket or another user's folder."""
        return os.path.isabs(self.source) and os.path.exists(self.source) and not self.is_mounted

    @property
    def is_writable(self) -> bool:
        """Whether a server may change it."""
        return not (self.is_read_only or self.target == SCHEMAS)

    @property
    def may_hold_data(self) -> bool:
        """Whether this is a folder in which a server may store its state."""
        return self.is_writable and not os.path.isfile(self.source)

    @property
    def has_files(self) -> bool:
        """Whether the node's copy has something in it."""
        return self.is_mounted and (os.path.isfile(self.source) or any(Path(self.source).glob("*")))

    @property
    def is_for_logs(self) -> bool:
        """Whether the volume collects logs, judging by its source's name or its target path."""
        return any(map(_LOGS.search, (self.target, os.path.basename(self.source))))


class SecretOrConfig(NamedTuple):
    """A secret or a config of a service.

    Attributes:
        kind: "secrets" or "configs".
        defined: its entry at the top of the Compose file.
        owner: the user, the group and the mode, unless it is a file of this host.
    """

    kind: str
    name: str
    target: str
    defined: Mapping[str, Any]
    owner: tuple[int, int, int]


def volumes_of(service: Service) -> list[ComposeVolume]:
    """Return the volumes of a service, in the short or the long syntax, and its tmpfs."""
    tmpfs = service.get("tmpfs") or ()
    paths = [tmpfs] if isinstance(tmpfs, str) else tmpfs
    volumes = [ComposeVolume("", path.partition(":")[0], is_tmpfs=True) for path in paths]
    for entry in service.get("volumes") or ():
        if isinstance(entry, dict):
            is_read_only = bool(entry.get("read_only"))
            is_tmpfs = entry.get("type") == "tmpfs"
            volumes.append(ComposeVolume(entry.get("source") or "", entry["target"], is_read_only, is_tmpfs))
        else:
            # The short syntax is "target", "source:target" or "source:target:ro,z".
            source, target, *modes = entry.split(":") if ":" in entry else ("", entry)
            volumes.append(ComposeVolume(source, target, "ro" in "".join(modes).split(",")))
    return [volume._replace(target=str(PurePosixPath("/", volume.target))) for volume in volumes]


def grants_of(service: Service, project: Mapping[str, Any]) -> Iterator[SecretOrConfig]:
    """Yield the secrets and the configs of a service."""
    for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
        for reference in service.get(kind) or ():
            entry: Mapping[str, Any] = {"source": reference} if isinstance(reference, str) else reference
            name = entry["source"]
            mode = entry.get("mode", 0o444)  # Compose's default
            if isinstance(mode, str):
                mode = int(mode, 8)
            owner = _id_or_root(entry.get("uid")), _id_or_root(entry.get("gid")), mode
            target = str(PurePosixPath(folder, entry.get("target") or name))
            yield SecretOrConfig(kind, name, target, (project.get(kind) or {}).get(name) or {}, owner)


def _id_or_root(setting: object) -> int:
    """Return a `uid` or `gid` as a number; 0 if it is missing or not numeric."""
    text = str(setting)
    return int(text) if text.isdecimal() else 0
