"""The command that starts a node. `--help` lists its arguments."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import ipaddress
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random, SystemRandom
from typing import Any, Final

from kingslayer.coordinator.bugs import BUGS, PlantedBug
from kingslayer.coordinator.node.disk import DamagedError, WrongFileError, owner
from kingslayer.coordinator.node.join import NotAddedError, join
from kingslayer.coordinator.node.loop import RemovedError, RunningNode
from kingslayer.coordinator.node.new_cluster import force_new_cluster
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.peers import Identity
from kingslayer.coordinator.node.replica import ENTRIES_MAX
from kingslayer.coordinator.raft.contract import RaftTiming
from kingslayer.coordinator.raft.members import founded
from kingslayer.coordinator.raft.versions import NewerError

WRONG_USE: Final = 2
CANNOT_RUN: Final = 3
DAMAGED: Final = 4
REMOVED: Final = 5
SECRET: Final = "KINGSLAYER_SECRET"  # noqa: S105 (the name of a variable)


Log = Callable[[str], None]


def main() -> None:
    """Run a node until it is told to end."""
    try:
        sys.exit(asyncio.run(serve(sys.argv[1:], os.environ, _print)))
    except KeyboardInterrupt:
        _line(_print, "ended before it served anybody")


async def simulated(words: Sequence[str], environment: Mapping[str, str]) -> int:
    """Run a node in a simulation; see docs/reference/simulator.md."""
    return await serve(words, environment, print)


async def serve(words: Sequence[str], environment: Mapping[str, str], log: Log) -> int:
    """Run a node, and return the exit code.

    Args:
        words: the arguments of the command.
        environment: has the secret.
        log: prints a line.
    """
    arguments = _arguments(words, environment)
    code = 0
    why = "ended, as it was told to"
    asyncio.get_running_loop().set_exception_handler(partial(_unhandled, log))
    try:
        await _serve(arguments, partial(_line, log))
    except DamagedError as error:
        hint = (
            "replace this member, or restore its folder from a backup if it is the only node; "
            "never start this node with an empty folder, since it would forget its votes"
        )
        code = DAMAGED
        why = f"damaged data: {arguments.data}: {error}; {hint}"
    except WrongFileError as error:
        code = WRONG_USE
        why = f"wrong data: {error}"
    except NewerError as error:
        code = WRONG_USE
        why = f"newer data: {error}; the data is not damaged: run the later release that wrote it"
    except NotAddedError as error:
        code = CANNOT_RUN
        why = f"the cluster did not add this node: {error}"
    except RemovedError:
        code = REMOVED
        why = "this node was removed from the cluster; to come back, delete its folder and use --join"
    except OSError as error:
        code = CANNOT_RUN
        why = f"cannot continue: {error}"
    except Exception as error:
        _unexpected(log, error)
        raise
    _line(log, why)
    return code


def _unhandled(log: Log, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an unhandled error of an asyncio task or callback. The node keeps running."""
    if isinstance(error := context.get("exception"), Exception):
        _unexpected(log, error)
    loop.default_exception_handler(context)


def _unexpected(log: Log, error: Exception) -> None:
    """Log an error as a bug of the node. A traceback alone proves no bug: SIGINT during start-up also causes one."""
    _line(log, f"unexpected error: {type(error).__name__}: {error}")


def _arguments(words: Sequence[str], environment: Mapping[str, str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("coordinator", description="Run one node of a cluster.")
    parser.add_argument("--version", action="version", version="coordinator 1")
    parser.add_argument("--node", type=int, help="the number of this node: 1 is the first one in --members")
    parser.add_argument(
        "--members", type=_addresses, default={}, help="IP:PORT of all nodes of a new cluster, equal on all nodes"
    )
    parser.add_argument(
        "--join", type=_address, help="instead: IP:PORT where a member of a running cluster has clients"
    )
    parser.add_argument("--address", type=_address, help="with --join: IP:PORT of this node, for other nodes")
    parser.add_argument("--client-port", type=_port, default=7400, help="where clients connect (default: %(default)s)")
    parser.add_argument("--data", type=Path, required=True, help="the folder for this node's data")
    parser.add_argument(
        "--entries", type=int, default=ENTRIES_MAX, help="how long the log can get (default: %(default)s)"
    )
    parser.add_argument(
        "--cluster", type=_name, default="kingslayer", help="a name; nodes of other clusters are refused"
    )
    parser.add_argument(
        "--force-new-cluster", action="store_true", help="go on as the only member; the others must never run again"
    )
    parser.add_argument("--bug", choices=sorted(BUGS), help="switch on one deliberate mistake")
    arguments = parser.parse_args(words)
    if arguments.join is None and arguments.node not in arguments.members:
        parser.error(f"--node must be this node's position in --members, from 1 to {len(arguments.members)}")
    if arguments.join is not None and (arguments.address is None or arguments.members or arguments.node):
        parser.error("--join needs --address, and cannot be combined with --node or --members")
    arguments.address = arguments.address or arguments.members[arguments.node]
    arguments.secret = environment.get(SECRET, "")
    if not re.fullmatch("[!-~]*", arguments.secret):
        parser.error(f"{SECRET} may contain only ASCII letters, digits and punctuation, and no spaces")
    if not arguments.secret and not ipaddress.ip_address(arguments.address[0]).is_loopback:
        parser.error(
            f"other machines can reach this node's address: set {SECRET} to a secret that nodes and clients share"
        )
    return arguments


def _addresses(text: str) -> dict[int, tuple[str, int]]:
    """Parse "IP:PORT,IP:PORT" into addresses by node number, from 1."""
    addresses = [_address(part) for part in text.split(",")]
    if len(set(addresses)) < len(addresses):
        raise argparse.ArgumentTypeError("two nodes have the same address")
    return dict(enumerate(addresses, 1))


def _address(text: str) -> tuple[str, int]:
    ip, _, port = text.strip().rpartition(":")
    try:
        return str(ipaddress.ip_address(ip.strip("[]"))), _port(port)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not in the form IP:PORT") from None


def _text(address: tuple[str, int]) -> str:
    return "{}:{}".format(*address)


def _port(text: str) -> int:
    if not re.fullmatch("[0-9]{1,5}", text) or not 0 < int(text) < 1 << 16:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port from 1 to 65535")
    return int(text)


def _name(text: str) -> str:
    if not re.fullmatch("[ -~]{1,100}", text):
        raise argparse.ArgumentTypeError("the cluster's name must have 1 to 100 printable ASCII characters")
    return text


async def _serve(arguments: argparse.Namespace, log: Log) -> None:
    """Recover the node from its disk, and run it until it ends."""
    bug = BUGS[arguments.bug] if arguments.bug else PlantedBug("", NodeComponents())
    parts = bug.parts
    address = _text(arguments.address)
    founders = [_text(member) for member in arguments.members.values()]
    # The node's number comes from --node, else from its existing data, else from the cluster that it joins.
    number = arguments.node or owner(arguments.data) or await join(arguments.join, address, arguments.secret)

    disk = parts.disk(arguments.data, arguments.cluster, number)
    recovered = disk.recovered
    dropped = f", and dropped {recovered.torn} bytes that a power cut had torn" if recovered.torn else ""
    log(f"node {number} of {arguments.cluster!r}: read {len(recovered.saved.entries)} entries{dropped}")

    first_members = founded(founders)
    saved = recovered.saved
    if arguments.force_new_cluster:
        saved = force_new_cluster(disk, number, address, first_members)
    random = Random(SystemRandom().getrandbits(64))  # noqa: S311 (timeouts, not secrets)
    replica = bug.replica(number, first_members, saved, random, RaftTiming(), parts, arguments.entries)
    identity = Identity(arguments.cluster, number, address, ",".join(founders), arguments.secret)
    node = RunningNode(replica, disk, identity, arguments.secret, log)

    gc.collect()
    gc.freeze()  # later collections skip the recovered data, which lives as long as the process
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, lambda: asyncio.ensure_future(node.end()))
    ip, port = arguments.address
    await node.run(ip, port, arguments.client_port)


def _line(log: Log, text: str) -> None:
    """Log a line with a timestamp."""
    now = time.time()
    log(f"{time.strftime('%Y-%m-%d %H:%M:%S', time.localtime(now))}.{int(now % 1 * 1000):03} {text}")


def _print(line: str) -> None:
    """Print a line. The node goes on if that fails: the log may be on a disk that is full."""
    with contextlib.suppress(OSError):
        os.write(sys.stdout.fileno(), f"{line}\n".encode(errors="replace"))


if __name__ == "__main__":
    main()
