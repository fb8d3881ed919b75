"""What a host can do, found before anything is started on it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError

PATH: Final = 'PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"; export PATH; '
SPACES: Final = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
"""Gives a node processes and mounts of its own."""
USER_SPACES: Final = ("unshare", "--user", "--map-root-user", *SPACES[1:])
"""The same for who is not root."""
LOOK: Final = (
    PATH
    + f"""
echo "connection $SSH_CONNECTION"
echo "machine $(uname -m)"
echo "home $HOME"
echo "name $(uname -n)"
echo "python $(python3 -c 'import sys; print(*sys.version_info[:2])' 2>/dev/null)"
if test "$(id -u)" = 0; then echo root yes; elif sudo -n true 2>/dev/null; then echo root sudo; else echo root no; fi
for tool in unshare tar flock iptables mkfs.ext4; do command -v $tool >/dev/null && echo "$tool yes"; done
test -e /dev/loop-control && echo "loop yes"
test "$(id -u)" = 0 || {" ".join(USER_SPACES)} true 2>/dev/null && echo "namespaces yes"
echo "disk $(df -Pk /var/lib | tail -n 1)"
"""
)
"""Prints a line for each thing that the host has. It runs in any POSIX shell."""

PYTHON_MIN: Final = (3, 9)
ROOM_KB_MIN: Final = 500_000
NEEDS: Final[Mapping[str, Sequence[str]]] = {
    "links": ("root", "iptables"),
    "packets": ("root", "iptables"),
    "queries": ("root", "iptables"),
    "disk": ("root", "mkfs.ext4", "loop"),
}
"""What parts of a node need, see parts.Parts."""
MISSING: Final = {
    "root": "no root, and no sudo without a password",
    "iptables": "iptables is not installed",
    "mkfs.ext4": "e2fsprogs is not installed",
    "loop": "no loop devices",
}


class Abilities(NamedTuple):
    """What a host can do.

    Attributes:
        ip: its address in the SSH connection.
        spared: the SSH connection: address and port of the client, and port of the server.
        machine: its architecture, such as "x86_64".
        home: the user's folder.
        rights: root, sudo or user.
        lacks: why a part of a node is not possible, by the part's name.
        host_name: what it calls itself.
    """

    ip: str
    spared: tuple[str, int, int]
    machine: str
    home: str
    rights: str
    lacks: Mapping[str, str]
    host_name: str = ""


def abilities(name: str, output: str) -> Abilities:
    """Return what a host can do.

    Args:
        name: the name of the host, for messages.
        output: what LOOK printed there.

    Raises:
        ClusterError: no node can run on this host.
    """
    facts = {word: value for word, _, value in (line.partition(" ") for line in output.splitlines())}
    version = tuple(map(int, facts.get("python", "").split()))
    if version < PYTHON_MIN:
        python = f"Python {'.'.join(map(str, version))}" if version else "no Python"
        raise ClusterError(f"the host {name} has {python}", "install python3, version 3.9 or later, on that host")
    for tool, package in (("unshare", "util-linux"), ("flock", "util-linux"), ("tar", "tar")):
        if tool not in facts:
            raise ClusterError(
                f"the command {tool} is not installed on the host {name}", f"install the package {package} there"
            )
    free_kb = int(facts["disk"].split()[3])  # the column "Available" of df
    if free_kb < ROOM_KB_MIN:
        raise ClusterError(
            f"{name}: the disk with /var/lib is full", f"free at least {ROOM_KB_MIN // 1000} MB on that disk"
        )

    rights = {"yes": "root", "sudo": "sudo"}.get(facts.get("root", ""), "user")
    if rights == "user" and "namespaces" not in facts:
        raise ClusterError(
            f"{name}: the SSH user has {MISSING['root']}", "log in as root, or allow this user sudo without a password"
        )

    # LOOK prints a line for "root" in any case, but for a tool only if the host has it.
    usable = set(facts) - ({"root"} if rights == "user" else set())
    lacks = {
        part: MISSING[missing]
        for part, needs in NEEDS.items()
        if (missing := next((need for need in needs if need not in usable), ""))
    }
    client, client_port, ip, port = facts["connection"].split()
    spared = (client, int(client_port), int(port))
    return Abilities(ip, spared, facts["machine"], facts["home"], rights, lacks, facts.get("name", ""))
