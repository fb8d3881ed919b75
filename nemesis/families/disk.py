"""Disk: the disks of some nodes are full, read-only or slow. Servers may crash, and the heal starts them again.

For "full", a file takes all free space, and grows when the server deletes something. "read-only" uses the mount option
`abort`, as when a disk fails. For "slow", seccomp lets the agent intercept fsync, fdatasync, sync_file_range, msync,
sync and syncfs, even in statically linked programs.

The fault is verified by writing and flushing 64 KiB, which must fail or take as long as planned, and must work after
the heal. After a live heal, a server takes part in a write if its applied index grows or, where nodes report none, if
it acknowledges a write. The heal records such servers as `survivors`.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import FaultError
from kingslayer.api.parts import WriteTest
from kingslayer.api.protocols import Cluster
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import (
    applied_index,
    every,
    log_sizes,
    require_running,
    restart_dead,
    signal_servers,
    states,
    until,
    wait_states,
)
from kingslayer.nemesis.points import administer
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.platforms.signals import SIGKILL

Trouble = Literal["full", "read-only", "slow"]
TROUBLES: Final[tuple[Trouble, ...]] = ("full", "read-only", "slow")
ERRORS: Final = {"full": "ENOSPC", "read-only": "EROFS", "slow": ""}
"""The errno with which a write must fail under each kind of disk fault."""
_DISK_ERROR: Final = re.compile(rb"(?i)no space|enospc|erofs|disk (is )?full|read-?only (file|database)|disk i/o error")
LOG_BYTES_MAX: Final = 1 << 20
ASK_S: Final = 1.0
"""The timeout for an admin action that is requested while the disk is faulty."""
HINT: Final = "report this as a bug, and include your Linux kernel version"
HOLD_MS: Final = (20, 2000)
WORK_S: Final = 0.5
"""How long servers work on a repaired disk between two looks at their progress."""
RECOVER_S: Final = 4.0
"""How long a server has to recover on a repaired disk before it is restarted, besides the system's `failover_s`."""


class DiskParams(TargetParams, frozen=True, kw_only=True):
    """Disks are full, read-only or slow. This needs the same privileges as [power](#power).

    A server may die during the fault or soon after it, unless its description promises `outlives_full_disk`. If it
    cannot start afterwards, that is an anomaly. A server with preallocated files notices a full disk only when it has
    used them up.
    """

    trouble: Trouble
    """What is wrong with the disk.

    - `full`: no block is free (ENOSPC).
    - `read-only`: nothing can be written, not even to open files (EROFS).
    - `slow`: each flush is delayed. That does not delay io_uring, Linux AIO with `RWF_NOWAIT`, or ordinary writes with
      O_SYNC or O_DSYNC.
    """
    hold_ms: float = 0.0
    """How long each flush is delayed, 20 to 2000. For slow disks only."""
    during: Literal["work", "defragment", "snapshot"] = "work"
    """An [admin operation](#admin) to request meanwhile. `work` requests none."""
    heal: Literal["live", "restart"] | None = None
    """What happens to a server on a full disk.

    The default is `live`, except with `--schedule`.

    - `live`: the disk is freed while the server runs, which finds servers whose memory and disk disagree after a failed
      write. A server that takes part in no write within 4 s plus `failover_s` is restarted. That is no anomaly.
    - `restart`: the server is killed first, and started again. A read-only disk is always healed in this way.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        least, most = HOLD_MS if self.trouble == "slow" else (0, 0)
        if not least <= self.hold_ms <= most:
            raise ValueError(
                "`hold_ms` must be between 20 and 2000 if `trouble` is 'slow', and must be left out otherwise"
            )


def choose(random: Random, nodes: Sequence[str]) -> DiskParams:
    """Choose random target nodes, and whether their disks become full, read-only or slow."""
    target, chosen, otherwise = pick(random, nodes)
    trouble = random.choice(TROUBLES)
    # From about 30 to 800 ms, on a logarithmic scale.
    hold_ms = float(round(10 ** random.uniform(1.5, 2.9))) if trouble == "slow" else 0.0
    return DiskParams(target, chosen, otherwise, trouble=trouble, hold_ms=hold_ms)


class _Progress:
    """Tells whether servers take part in the clients' writes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._first_writes: dict[str, Counter[str]] = {}
        self._first_indexes: dict[str, int] = {}

    async def has_worked(self, name: str) -> bool:
        """Return whether a node is ready, and has applied or acknowledged a write since the first call for it."""
        cluster = self._cluster
        writes = cluster.traffic.writes.copy()
        new_writes = writes - self._first_writes.setdefault(name, writes)
        try:
            index = await applied_index(cluster, name)
        except Exception:  # a server that has given up may answer with anything, or not at all
            return False

        if index is None:
            has_taken_part = name in new_writes
        else:  # this is the better sign, because a node may forward writes that it no longer applies
            has_taken_part = index > self._first_indexes.setdefault(name, index) and bool(new_writes)
        return has_taken_part and not await cluster.why_silent(name)


class DiskFault(Combining):
    """A fault that makes the disks of running servers full or read-only until the heal, or any disks slow."""

    def __init__(self, cluster: Cluster, params: DiskParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets = params.nodes
        self._sizes: dict[str, int] = {}
        self._delayed_tests = 0

    async def inject(self) -> dict[str, Any]:
        """Make the disks of all target nodes full, read-only or slow.

        The result tells the checkers what to excuse: `effects` says what may happen to the servers, and the log sizes
        say from where on a panic is expected.
        """
        nodes = self._cluster.nodes
        trouble = self._params.trouble
        await require_running(nodes, self._targets_without_server_fault())
        details: dict[str, Any] = {"nodes": list(self._targets), "effects": [Effect.SLOWS_DISK]}
        if trouble == "slow":
            await every((nodes[name].flush_delay.set(self._params.hold_ms) for name in self._targets), trouble)
        else:
            details |= {"effects": [Effect.RESTARTS, Effect.FAILS_DISK]} | await log_sizes(self._cluster, self._targets)
            self._sizes = details["logs"]
            await every((nodes[name].disk.fail(trouble) for name in self._targets), trouble)
        if trouble == "full" and info_of(self._cluster.system).outlives_full_disk:
            details["must_stay_up"] = True

        during = self._params.during
        if during == "work":  # ordinary load, without an admin action
            return details
        if during not in actions_of(self._cluster.system):
            return details | {"during": "work"}

        # The action only has to meet the faulty disk. It may well fail or hang there.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ASK_S):
                await asyncio.gather(*(administer(self._cluster, name, during) for name in self._targets))
        return details

    async def verify(self) -> dict[str, Any]:
        """Write to each disk, and check that this fails with the right error, or is delayed for long enough."""
        params = self._params

        def objection(test: WriteTest) -> str:
            if test.error != ERRORS[params.trouble]:
                return f"ended with {test.error or 'no error'}"
            return f"was flushed within {test.fsync_ms:g} ms" if test.fsync_ms < params.hold_ms else ""

        evidence = await self._test_writes(objection, f"the disk did not become {params.trouble}")
        self._delayed_tests = sum(write["held"] for write in evidence["writes"].values())
        undelayed = [name for name, write in evidence["writes"].items() if not write["held"]]
        if params.hold_ms and undelayed:  # a busy disk may be slow without the fault
            raise FaultError(f"the disk did not become slow: no flush was delayed on {', '.join(undelayed)}", HINT)
        return evidence

    async def heal(self) -> dict[str, Any]:
        """Repair the disks, and say if no server has noticed the fault."""
        unfelt = {} if await self._was_felt() else {"is_unfelt": True}
        return await self._repair() | unfelt

    async def _was_felt(self) -> bool:
        """Return whether a server's flush was delayed, or whether a server has died or has logged the disk's error.

        A server may keep nothing on its disk, or write only into space that it has reserved.
        """
        nodes = self._cluster.nodes
        if self._params.trouble == "slow":
            delayed = await asyncio.gather(*(nodes[name].flush_delay.count() for name in self._targets))
            return sum(delayed) > self._delayed_tests
        if "dead" in (await states(nodes, self._targets)).values():
            return True

        for name, log in itertools.product(self._targets, self._cluster.system.logs):
            new_bytes = min(await nodes[name].size(log) - self._sizes.get(f"{name}/{log}", 0), LOG_BYTES_MAX)
            if new_bytes > 0 and _DISK_ERROR.search(await nodes[name].read(log, tail_bytes=new_bytes)):
                return True
        return False

    async def _repair(self) -> dict[str, Any]:
        """Repair the disks, check that they can be written, and restart the servers that need it."""
        nodes = self._cluster.nodes
        params = self._params
        # A read-only file system must be mounted again, which no open file survives.
        is_live = params.heal == "live" and params.trouble == "full"
        if params.trouble != "slow":
            if not is_live:
                await self._kill(self._targets)
            await every((nodes[name].disk.mend() for name in self._targets), "could not heal the disk")
        await every((nodes[name].flush_delay.set(0) for name in self._targets), "could not heal the disk")

        def objection(test: WriteTest) -> str:
            if test.error:
                return f"ended with {test.error}"
            slow = params.hold_ms and test.fsync_ms >= params.hold_ms
            return f"still took {test.fsync_ms:g} ms" if slow else ""

        evidence = await self._test_writes(objection, "the disk is not healed")
        if is_live:
            return evidence | await self._let_recover()
        if params.trouble != "slow":
            evidence |= await log_sizes(self._cluster, self._targets)
            if params.heal == "live":
                evidence["survivors"] = []
        return evidence | await restart_dead(self._cluster, self._targets_without_server_fault())

    async def _let_recover(self) -> dict[str, Any]:
        """Let the servers work on their repaired disks, and restart those that die or show no progress.

        A server may give up on a full disk and still be ready. Left alone, it would later be accused of not serving.
        So a server is spared only if it is seen to work.
        """
        cluster = self._cluster
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + RECOVER_S + info_of(cluster.system).failover_s
        progress = _Progress(cluster)
        survivors = list(self._targets)
        sizes: dict[str, int] = {}

        async def restart(names: Sequence[str]) -> None:
            # A log's size ends the part in which panics are excused. A survivor gets none: it may still panic.
            sizes.update((await log_sizes(cluster, names))["logs"])
            await restart_dead(cluster, names)
            for name in names:
                survivors.remove(name)

        doubtful = list(survivors)
        while doubtful and clock() < deadline_s:
            await asyncio.sleep(WORK_S)
            have_worked = await asyncio.gather(*map(progress.has_worked, doubtful))
            doubtful = [name for name, has_worked in zip(doubtful, have_worked, strict=True) if not has_worked]

            # The dead start at once, because the others may need them for a majority.
            dead = [name for name, state in (await states(cluster.nodes, survivors)).items() if state == "dead"]
            await restart(dead)
            doubtful = [name for name in doubtful if name not in dead]

        await self._kill(doubtful)
        await restart(doubtful)
        return {
            "logs": sizes,
            "states": await states(cluster.nodes, self._targets),
            "restarted": [name for name in self._targets if name not in survivors],
            "survivors": survivors,
        }

    async def _kill(self, names: Sequence[str]) -> None:
        nodes = self._cluster.nodes
        await signal_servers(nodes, names, SIGKILL)
        await wait_states(nodes, names, {"dead"}, "the servers on the faulty disks did not all die after SIGKILL")

    def _targets_without_server_fault(self) -> list[str]:
        """Return the target nodes, without those whose servers another fault has stopped and will bring back."""
        others = [neighbour for neighbour in self.neighbours() if "servers" in neighbour.family.resources]
        return [name for name in self._targets if not any(name in other.nodes for other in others)]

    async def _test_writes(self, objection: Callable[[WriteTest], str], what: str) -> dict[str, Any]:
        """Write test files until the disks behave as expected. Return the results and the delayed flush count."""
        nodes = [self._cluster.nodes[name] for name in self._targets]
        latest_tests: dict[str, WriteTest] = {}

        async def find_mismatches() -> list[str]:
            # A disk that has passed is not tried again: on a busy machine, all of them are seldom fast at once.
            doubtful = [name for name in self._targets if name not in latest_tests or objection(latest_tests[name])]
            tests = await asyncio.gather(*(self._cluster.nodes[name].disk.test_write() for name in doubtful))
            latest_tests.update(zip(doubtful, tests, strict=True))
            return [f"a write on {name} {objection(test)}" for name, test in latest_tests.items() if objection(test)]

        await until(find_mismatches, what, HINT)
        held = await asyncio.gather(*(node.flush_delay.count() for node in nodes))
        writes = {
            name: msgspec.to_builtins(latest_tests[name]) | {"held": count}
            for name, count in zip(self._targets, held, strict=True)
        }
        return {"writes": writes}


def _waived_resources(params: Mapping[str, Any]) -> list[str]:
    """Return the resources that a disk fault leaves free. Other faults may kill or pause a server on a slow disk."""
    return ["servers"] if params.get("trouble") == "slow" else []


def _defaults(params: Mapping[str, Any]) -> dict[str, Any]:
    """Return the live heal for a full disk. A restart would hide that a server's memory and disk disagree."""
    return {"heal": "live"} if params.get("trouble") == "full" else {}


FAMILY = Family(
    name="disk",
    summary="makes disks full, read-only or slow",
    params=DiskParams,
    choose=choose,
    build=DiskFault,
    effects=(Effect.RESTARTS, Effect.FAILS_DISK, Effect.SLOWS_DISK),
    resources=("servers", "flushes"),
    defaults=_defaults,
    waives=_waived_resources,
    spans_ms={"hold_ms": HOLD_MS},
    uses=("disk", "flush_delay"),
)
