"""`kingslayer team serve`: one node of the coordinator on this machine, with data that survive a restart."""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import os
import re
import secrets
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.addons.team.commands import commands
from kingslayer.addons.team.service.addresses import ServiceAddress, parse, without_secret
from kingslayer.addons.team.service.engines import client_address, facets_at, node_command
from kingslayer.addons.team.service.node_health import Health
from kingslayer.addons.team.service.places import OWN_ADDRESS, address_file, remember_service, text_in, write_private
from kingslayer.addons.team.storage.calls import LOG as MESSAGES
from kingslayer.addons.team.storage.calls import UnreachableError
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.platforms.files import lock

LOG: Final = "node.log"
DATA: Final = "log"
MEMBER: Final = "member"
"""The file with the address that this node joined."""
IP: Final = "ip"
PORT: Final = "port"
"""The files that say where this node listens."""
ANCHOR: Final = "anchor"
STAMP: Final = "stamp"
"""An empty file, and a file with its inode and ctime. No copy keeps those, so a restored folder can be told."""
LOOPBACK: Final = "127.0.0.1"
DEFAULT_PORT: Final = 7400
LOOK_S: Final = 2.0
"""How often the service's nodes are listed anew."""
START_S: Final = 0.1
SETTLED_S: Final = 3.0
"""After a start, a node needs this long to hear of the others."""


def own_ip(folder: Path, join: str) -> str:
    """Return a node's default IP address: its previous one; else a reachable one if it joins; else loopback."""
    return text_in(folder / IP) or (address_for_others() if join else "") or LOOPBACK


def own_port(folder: Path) -> int:
    """Return the port of a node if nobody names one: the one that it had before."""
    before = text_in(folder / PORT)
    return int(before) if before.isdecimal() else DEFAULT_PORT


async def serve(
    ip: str, port: int, folder: Path, join: str, ready: Callable[[str], None], *, is_alone: bool = False
) -> None:
    """Run a node until this is cancelled.

    Args:
        ip: where it listens.
        port: for clients; it uses the next one, too.
        folder: for its data.
        join: the address of a service that this node joins. It is needed only the first time.
        ready: called with the address of the service at this node, its secret included, when it answers.
        is_alone: the other nodes are lost for good. The service gets a new secret, which keeps them out.

    Raises:
        UsageError: this machine does not have this IP address, a port is in use, or the folder cannot be used.
        ClusterError: the node ended.
    """
    _require_unused(folder)
    _require_free(ip, port)
    if is_alone and (join or not (folder / DATA).exists()):
        raise UsageError(
            f"--alone needs the existing data of a node in {folder}, and cannot be combined with --join",
            "give the data folder of the surviving node with --data, and leave out --join",
        )
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        joined_address = _member(folder, join)
        if is_alone:
            secret = secrets.token_hex(16)
        elif joined_address:
            secret = parse(joined_address).secret
        else:
            secret = _secret(folder / "secret")
        address = ServiceAddress("coordinator", secret, (f"{ip}:{port}",))
        if is_alone:
            # Store the new secret where the next start reads it: in the joined address, if there is one.
            joined_address = joined_address and address.text
            write_private(folder / (MEMBER if joined_address else "secret"), joined_address or secret)
        if is_alone or not (folder / STAMP).exists():
            _stamp(folder, is_restored=is_alone)

        command = node_command(ip, port, folder, joined_address, is_alone=is_alone)
        with (folder / LOG).open("ab") as log:
            node = asyncio.create_task(commands.run(command, {"KINGSLAYER_SECRET": secret}, output=log))
            monitoring = asyncio.create_task(_attend(folder, address, ready, log.tell()))
            try:
                await asyncio.wait([node, monitoring], return_when=asyncio.FIRST_COMPLETED)
            finally:
                node.cancel()
                monitoring.cancel()
                await asyncio.wait([node, monitoring])
        if not monitoring.cancelled():
            monitoring.result()  # raises the error that ended it
    except OSError as error:
        what = f"cannot write {error.filename or folder}: {error.strerror}"
        raise UsageError(what, "name another folder with --data") from error
    if not (folder / DATA).exists():
        (folder / MEMBER).unlink(missing_ok=True)  # it did not join
    raise ClusterError(f"the service's node exited: {_last_line(folder / LOG)}", f"its log is {folder / LOG}")


def address_for_others() -> str:
    """Return the address under which other machines probably reach this one; "" if it has no network."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))  # this sends nothing, and only chooses an address
        except OSError:
            return ""
        found: str = probe.getsockname()[0]
    return "" if ipaddress.ip_address(found).is_loopback else found


async def _attend(folder: Path, address: ServiceAddress, ready: Callable[[str], None], log_start: int) -> None:
    """Tell commands where the node is as soon as it listens, and tell people when nodes fail or come back."""
    team = Team(await facets_at(address.text), without_secret(address.text))
    now_s = asyncio.get_running_loop().time
    started_s = None
    is_ready = False
    logged_problem = ""
    try:
        while True:
            with suppress(UnreachableError):
                health = await team.health()
                _publish(folder, address, health, is_first=started_s is None)
                started_s = started_s or now_s()
                if health.leader and not is_ready:
                    await _open(team, folder)
                    ready(address.text)
                    is_ready = True
                problem = "" if health.healthy else health.summary
                if not health.has_majority:
                    problem += f"\n  hint: {replace(health, refusal=_refusal(folder / LOG, log_start)).advice}"
                if problem != logged_problem and now_s() - started_s > SETTLED_S:
                    logged_problem = problem
                    for line in (problem or health.summary).split("\n"):
                        MESSAGES.warning("%s", line)
            await asyncio.sleep(LOOK_S if is_ready else START_S)
    finally:
        await team.close()


async def _open(team: Team, folder: Path) -> None:
    """Wait until the service answers. If the folder is a restored copy, skip the epochs that it may have missed."""
    await team.get("any")  # the first read also converts old tasks
    if text_in(folder / STAMP) != _identity(folder):
        await team.skip_epochs()
        _stamp(folder)
        MESSAGES.warning("This data may lack the last changes, so new epochs will start at a much greater number")


def _publish(folder: Path, address: ServiceAddress, health: Health, *, is_first: bool) -> None:
    """Let the commands on this machine know all nodes, so that they go on if this one fails."""
    nodes = (*address.nodes, *(client_address(member.name) for member in health.members))
    full_address = address._replace(nodes=tuple(dict.fromkeys(nodes))).text
    machine_default = text_in(address_file())
    if is_first:
        ip, _, port = address.nodes[0].rpartition(":")
        write_private(folder / IP, ip)
        write_private(folder / PORT, port)
        remember_service(folder)
        replaces_other_service = (
            machine_default
            and f"//{address.secret}@" not in machine_default
            and machine_default != text_in(folder / OWN_ADDRESS)
        )
        if replaces_other_service:
            MESSAGES.warning(
                "Commands on this machine used the service at %s so far. They keep it only in the repository where it "
                "was started, or with --on. For several projects, one service is enough: see `kingslayer team init`",
                without_secret(machine_default).rpartition("/")[2],
            )
    if is_first or full_address != text_in(folder / OWN_ADDRESS):
        if is_first or machine_default == text_in(folder / OWN_ADDRESS):  # a service that started later keeps the file
            write_private(address_file(), full_address)
        write_private(folder / OWN_ADDRESS, full_address)


def _identity(folder: Path) -> str:
    """Return the inode and ctime of the anchor file, which a copy of the folder does not keep; "" without the file."""
    with suppress(OSError):
        found = (folder / ANCHOR).stat()
        return f"{found.st_ino} {found.st_ctime_ns}"
    return ""


def _stamp(folder: Path, *, is_restored: bool = False) -> None:
    """Record the folder's identity. With `is_restored`, record one that never matches, so that `_open` skips epochs."""
    (folder / ANCHOR).touch()
    write_private(folder / STAMP, "restored" if is_restored else _identity(folder))


def _require_unused(folder: Path) -> None:
    """Refuse a folder that a node has locked."""
    with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
        opened = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            lock(opened, shared=True, wait=False)
        except BlockingIOError:
            hint = "`kingslayer team` shows its status. To start a second service, give it its own --data and --port"
            raise UsageError(f"a service is already running with the data in {folder}", hint) from None
        finally:
            os.close(opened)


def _require_free(ip: str, port: int) -> None:
    for needed_port in (port, port + 1):
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((ip, needed_port))
            except OSError as error:
                hint = (
                    "check with `kingslayer team` whether the service is already running, "
                    "or choose another port with --port"
                )
                if error.errno == errno.EADDRNOTAVAIL:
                    hint = "give --address an IP address that belongs to this machine"
                raise UsageError(f"cannot listen at {ip}:{needed_port}: {error.strerror}", hint) from error


def _member(folder: Path, join: str) -> str:
    """Return the address that this node joins or has joined; "" if it began the service.

    Raises:
        UsageError: it began another service than the one that it is to join.
    """
    path = folder / MEMBER
    if join and (folder / DATA).exists() and not path.exists():
        what = f"cannot join another service: {folder} has the data of a service that was created on this machine"
        raise UsageError(what, "delete that folder if nobody needs its data, or name another folder with --data")
    if join:
        write_private(path, parse(join).text)
    return path.read_text().strip() if path.exists() else ""


def _secret(path: Path) -> str:
    """Return the service's secret, which is made once."""
    if not path.exists():
        write_private(path, secrets.token_hex(16))
    return path.read_text().strip()


def _refusal(log: Path, start: int) -> str:
    """Return why another node refuses this one, if the log says so after the offset `start`."""
    with log.open("rb") as file:
        file.seek(start)
        found = re.search(rb"node \d+ refused this node: .*", file.read())
    return found[0].decode(errors="replace") if found else ""


def _last_line(path: Path) -> str:
    return (path.read_text(errors="replace").splitlines() or ["it wrote nothing"])[-1]
