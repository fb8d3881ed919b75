"""One host of the backend ssh: how a node is started there, and what is installed and removed.

One command on the host holds a lock, runs the agent with processes and mounts of its own, and removes the node's files
afterwards. It survives a broken connection. Only the systems' files stay, for the next run.
"""

from __future__ import annotations

import hashlib
import os
import shlex
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from kingslayer.addons.ssh.connection import SshConnection
from kingslayer.addons.ssh.hosts import Host
from kingslayer.addons.ssh.look import LOOK, PATH, SPACES, USER_SPACES, Abilities, abilities
from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends.agent_connection import AgentConnection, AgentGone

BUSY: Final = "another run uses this host"
TIDY: Final = """
tidy() {
    test -e "$base/new" && while read -r folder; do rmdir "$folder"; done < "$base/new"
    rm -rf "$base"/node* "$base/new"
    iptables -S 2>/dev/null | grep -- '-j KINGSLAYER' | while read -r _ hook _ chain; do
        iptables -D "$hook" -j "$chain"; iptables -F "$chain"; iptables -X "$chain"
    done
}
"""
"""Removes a node's files, the empty folders that `HOLD` has created, and the rules of an agent that was killed."""
HOLD: Final = (
    TIDY
    + f"busy='{BUSY}'"
    + """
base=$1; folders=$2; shift 2
umask 022; mkdir -p "$base" && exec 9>"$base/lock" || exit 1
flock -n 9 || { echo "$busy" >&2; exit 1; }
trap '' HUP INT TERM
tidy
for folder in $folders; do test -e "$folder" || { mkdir "$folder" && echo "$folder" >> "$base/new"; }; done
"$@" 9>&-
tidy
"""
)
"""Runs the agent, and removes the node's files afterwards. Files can be shown only below folders that exist."""
RECEIVE: Final = """
umask 022; mkdir -p "$1/systems" && new=$(mktemp -d "$1/systems/new.XXXXXX") && chmod 755 "$new" &&
{ tar -xf - -C "$new" && { mv -T "$new" "$1/systems/$2" 2>/dev/null || true; }; code=$?; rm -rf "$new"; exit $code; }
"""
"""Unpacks the files of a system into a folder of their own. Another run may have done that meanwhile."""
CLEAN: Final = (
    TIDY
    + """
base=$1; test -e "$base" || exit 0
exec 9>"$base/lock"; flock -n 9 || exit 1
tidy; rm -rf "$base"; echo removed
"""
)


class ProbedHost:
    """A host that has been probed: the connection to it, and what it can do."""

    def __init__(self, host: Host) -> None:
        """Connect to the host. This blocks.

        Raises:
            ClusterError: that is not possible, or no node can run there.
        """
        self.connection = SshConnection(host)
        try:
            self.can: Abilities = abilities(host.name, self.connection.run(LOOK)[1])
        except BaseException:
            self.connection.close()
            raise
        self.name = host.name
        self.ip = host.ip or self.can.ip
        self.base = f"{self.can.home}/.kingslayer" if self.can.rights == "user" else "/var/lib/kingslayer"

    def script(self, text: str, *arguments: str) -> list[str]:
        """Return the command that runs a shell script with the most privileges that this user has."""
        sudo = ["sudo", "-n"] if self.can.rights == "sudo" else []
        return [*sudo, "sh", "-c", PATH + text, "sh", self.base, *arguments]

    def install(self, paths: Sequence[Path]) -> dict[str, str]:
        """Bring files of this machine to the host where they are missing; return where each one is. This blocks.

        Raises:
            ClusterError: that failed.
        """
        if not paths:
            return {}
        if self.can.machine != os.uname().machine:
            message = (
                f"the host {self.name} has the CPU architecture {self.can.machine}, "
                f"but the local machine has {os.uname().machine}"
            )
            raise ClusterError(message, "run kingslayer on a machine with the same CPU architecture as the hosts")
        key = digest(paths)
        folder = f"{self.base}/systems/{key}"
        is_missing = self.connection.run(shlex.join(self.script('test -d "$1/systems/$2"', key)))[0]
        if is_missing:
            code, output = self.connection.run(shlex.join(self.script(RECEIVE, key)), paths)
            if code:
                raise ClusterError(
                    f"{self.name}: the system under test cannot be installed: {output.strip()}",
                    "free space on that host's disk",
                )
        return {str(path): f"{folder}/{number}" for number, path in enumerate(paths)}

    async def open(self, name: str, paths: Sequence[Path]) -> AgentConnection:
        """Start the agent of a node. Create the top-level folders of `paths`, so that the agent can mount them."""
        top_folders = " ".join({f"/{path.parts[1]}" for path in paths})
        unshare = USER_SPACES if self.can.rights == "user" else SPACES
        argv = self.script(HOLD, top_folders, *unshare)
        try:
            return await AgentConnection.open(argv, f"{name} ({self.name})", start=self.connection.start)
        except AgentGone as error:
            if BUSY not in error.message:
                raise
            raise ClusterError(f"{self.name}: {BUSY}", "wait until that run has finished, or use other hosts") from None


def look_at(hosts: Sequence[Host]) -> tuple[list[ProbedHost], list[ClusterError]]:
    """Connect to all hosts at once. Return the machines in which nodes can run, and the errors of the others."""

    def look(host: Host) -> ProbedHost | ClusterError:
        try:
            return ProbedHost(host)
        except ClusterError as error:
            return error

    with ThreadPoolExecutor(len(hosts)) as pool:
        results = list(pool.map(look, hosts))
    machines = [result for result in results if isinstance(result, ProbedHost)]
    return machines, [result for result in results if isinstance(result, ClusterError)]


def clean(hosts: Sequence[Host]) -> tuple[list[str], list[str]]:
    """Remove everything of this project from hosts on which no run is active.

    Returns:
        A line for each host where something was removed, and for each that a run uses.

    Raises:
        ClusterError: a host cannot be reached.
    """
    machines, errors = look_at(hosts)
    removed: list[str] = []
    kept: list[str] = []
    for machine in machines:
        code, output = machine.connection.run(shlex.join(machine.script(CLEAN)))
        machine.connection.close()
        # CLEAN fails if a run holds the lock, and prints nothing if there was nothing to remove.
        if code or output:
            (kept if code else removed).append(f"{machine.base} on {machine.name}")
    if errors:
        raise ClusterError("; ".join(error.message for error in errors), errors[0].hint)
    return removed, kept


def digest(paths: Sequence[Path]) -> str:
    """Return a short name for files and folders, which changes with their names, sizes and times."""

    def parts() -> Iterator[str]:
        for number, path in enumerate(paths):
            for entry in sorted([path, *path.rglob("*")]):
                status = entry.lstat()
                yield f"{number} {entry.relative_to(path)} {status.st_mode} {status.st_size} {status.st_mtime_ns}"

    return hashlib.sha256("\n".join(parts()).encode()).hexdigest()[:16]
