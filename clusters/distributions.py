"""The command that installs a missing tool on this machine's Linux."""

from __future__ import annotations

import platform
from collections.abc import Mapping
from typing import Final

_COMMANDS: Final = {
    "debian": "apt-get install",
    "fedora": "dnf install",
    "arch": "pacman -S",
    "suse": "zypper install",
    "alpine": "apk add",
}
_PACKAGES: Final[Mapping[str, Mapping[str, str]]] = {
    "docker": {"debian": "docker.io", "fedora": "moby-engine"},
    "iproute2": {"fedora": "iproute"},
    "openssh-client": {"fedora": "openssh-clients", "arch": "openssh", "suse": "openssh-clients"},
}
"""The names of packages, where a distribution has one of its own."""


def install_command(package: str) -> str:
    """Return the command that installs a package here; on an unknown distribution, words that ask for it."""
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        release = {}
    for family in f"{release.get('ID', '')} {release.get('ID_LIKE', '')}".split():
        if family in _COMMANDS:
            return f"sudo {_COMMANDS[family]} {_PACKAGES.get(package, {}).get(family, package)}"
    return f"install the package {package}"
