"""The files that say which machine a node is. The simulator needs them too, on any platform."""

from __future__ import annotations

import hashlib

MACHINE_ID_FILES = ("/etc/machine-id", "/var/lib/dbus/machine-id")


def machine_id(name: str) -> str:
    """Return the machine id of a node. It follows from the name alone, so that a run replays exactly."""
    return hashlib.sha256(f"kingslayer node {name}".encode()).hexdigest()[:32]


def own_files(name: str) -> dict[str, str]:
    """Return the text of each file that says which machine this is, by its path."""
    return {"/etc/hostname": f"{name}\n", **dict.fromkeys(MACHINE_ID_FILES, f"{machine_id(name)}\n")}
