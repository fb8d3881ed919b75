"""A node's host name and machine id, and the names of the other nodes. Many servers use the first two as their id."""

from __future__ import annotations

import contextlib
import os
import re
import socket
from collections.abc import Mapping

from kingslayer.clusters.agent.host_files import cover_file
from kingslayer.clusters.agent.machine_ids import own_files
from kingslayer.clusters.agent.processes import AgentRefusal, call

NEW_HOSTNAME = 0x04000000  # CLONE_NEWUTS
HOST_NAME_CHARS_MAX = 64  # Linux takes no more
HOSTS = "/etc/hosts"
_NAME_CACHE = "/var/run/nscd/socket"
_covers: dict[str, os.stat_result] = {}
"""The files with which this agent has covered those of the host, by path."""


def set_host_name(name: str) -> None:
    """Give this process and its later children a host name, in a new namespace. The host keeps its own."""
    call("unshare", NEW_HOSTNAME)
    socket.sethostname(name[:HOST_NAME_CHARS_MAX])


def write_in_container(name: str, hosts: Mapping[str, str]) -> None:
    """Write the files of a node that is a container. The engine has set its host name."""
    for path, text in {**own_files(name), "/etc/hosts": with_hosts(read("/etc/hosts"), hosts)}.items():
        if os.path.isdir(os.path.dirname(path)) and read(path) != text:
            with open(path, "w") as file:
                file.write(text)


def cover_on_host(name: str, hosts: Mapping[str, str]) -> None:
    """Cover the host's files with those of the node, unless they are covered. The node must have mounts of its own.

    The kernel undoes this when the host replaces such a file. With the `name` "", the node keeps the host's identity.
    """
    _cover("/etc/hosts", with_hosts(read("/etc/hosts"), hosts))
    if not name:
        return

    for path, text in own_files(name).items():
        _cover(path, text)

    # The host's daemons, systemd-resolved and nscd, would answer from the host's /etc/hosts.
    _cover("/etc/nsswitch.conf", with_files_first(read("/etc/nsswitch.conf")))
    if os.path.exists(_NAME_CACHE) and not os.path.isfile(_NAME_CACHE):
        cover_file(_NAME_CACHE, b"")


def rewrite_hosts(name: str, hosts: Mapping[str, str], *, is_container: bool) -> None:
    """Change the node's /etc/hosts in place, so that its running server sees that.

    Raises:
        AgentRefusal: the file is the host's own.
    """
    if not is_container and not _is_covered(HOSTS, os.stat(HOSTS)):
        cover_on_host(name, hosts)

    with open(HOSTS, "r+b") as file:
        if not is_container and not _is_covered(HOSTS, os.fstat(file.fileno())):
            raise AgentRefusal(f"the node has no {HOSTS} of its own")
        write_in_place(file.fileno(), with_hosts(read(HOSTS), hosts))


def overwrite(path: str, text: str) -> None:
    """Give an existing file another text; see `write_in_place`."""
    with open(path, "r+b") as file:
        write_in_place(file.fileno(), text)


def write_in_place(descriptor: int, text: str) -> None:
    """Give a file other lines. It stays the same file, which may be mounted, and a reader never finds it empty."""
    content = os.fsencode(text)
    os.pwrite(descriptor, content.ljust(os.fstat(descriptor).st_size, b"\n"), 0)
    os.ftruncate(descriptor, len(content))


def address_of(name: str) -> str:
    """Return the IPv4 address to which a name resolves for this process; "" if it does not resolve."""
    try:
        return socket.gethostbyname(name)
    except OSError:
        return ""


def with_hosts(text: str, hosts: Mapping[str, str]) -> str:
    """Return the text of a hosts file in which these names have these addresses, and no others. "" is none."""
    lines = []
    for line in text.splitlines():
        words = line.partition("#")[0].split()
        kept_words = [word for word in words if word not in hosts]
        if kept_words == words:
            lines.append(line)
        elif len(kept_words) > 1:  # the address has further names
            lines.append(" ".join(kept_words))
    lines += [f"{ip} {name}" for name, ip in hosts.items() if ip]
    return "".join(f"{line}\n" for line in lines)


def with_files_first(text: str) -> str:
    """Return the text of an nsswitch.conf that looks for a host in /etc/hosts first."""
    return re.sub(r"(?m)^hosts:(?![ \t]*files\b)", "hosts: files ", text)


def _cover(path: str, text: str) -> None:
    """Cover a file that has another text. A file that the host lacks stays missing, because /etc is the host's."""
    if os.path.exists(path) and read(path) != text:
        cover_file(path, os.fsencode(text))
        _covers[path] = os.stat(path)


def _is_covered(path: str, status: os.stat_result) -> bool:
    return path in _covers and os.path.samestat(status, _covers[path])


def read(path: str) -> str:
    """Return the text of a file; "" if it cannot be read."""
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""
