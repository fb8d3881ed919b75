"""Disk: the disks of some nodes are full, read-only or slow. Servers may crash, and the heal starts them again."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import FaultError
from kingslayer.api.parts import WriteTest
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import (
    every,
    log_sizes,
    require_running,
    restart_dead,
    signal_servers,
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
ASK_S: Final = 1.0
"""The timeout for an admin action, such as a compaction, that is requested while the disk is faulty."""
HINT: Final = "report this as a bug, and include your Linux kernel version"
HOLD_MS: Final = (20, 2000)


class DiskParams(TargetParams, frozen=True, kw_only=True):
    """Parameters of a disk fault.

    Attributes:
        trouble: full, read-only (also for files that are open), or slow.
        hold_ms: how long each flush is delayed, 20 to 2000. For slow disks only.
        during: an admin action to request while the disk is faulty, if the system supports it; "work" requests none.
        heal: "live" repairs a full or read-only disk under the running server. "restart" kills the server first. The
            default is "live" on real nodes, and "restart" on simulated ones.
    """

    trouble: Trouble
    hold_ms: float = 0.0
    during: Literal["work", "defragment", "snapshot"] = "work"
    heal: Literal["live", "restart"] | None = None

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


class DiskFault(Combining):
    """A fault that makes the disks of running servers full or read-only until the heal, or any disks slow."""

    def __init__(self, cluster: Cluster, params: DiskParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets = params.nodes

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
            await every((nodes[name].disk.fail(trouble) for name in self._targets), trouble)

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
        undelayed = [name for name, write in evidence["writes"].items() if not write["held"]]
        if params.hold_ms and undelayed:  # a busy disk may be slow without the fault
            raise FaultError(f"the disk did not become slow: no flush was delayed on {', '.join(undelayed)}", HINT)
        return evidence

    async def heal(self) -> dict[str, Any]:
        """Repair the disks, check that they can be written, and start the servers.

        A server may give up on a full or read-only disk without dying, as NATS does. So these servers are killed first,
        as an operator would do.
        """
        nodes = self._cluster.nodes
        params = self._params
        if params.trouble != "slow":
            await signal_servers(nodes, self._targets, SIGKILL)
            await wait_states(
                nodes,
                self._targets,
                {"dead"},
                "the servers had to be killed before their disks are repaired, but did not all die",
            )
            await every((nodes[name].disk.mend() for name in self._targets), "could not heal the disk")
        await every((nodes[name].flush_delay.set(0) for name in self._targets), "could not heal the disk")

        def objection(test: WriteTest) -> str:
            if test.error:
                return f"ended with {test.error}"
            slow = params.hold_ms and test.fsync_ms >= params.hold_ms
            return f"still took {test.fsync_ms:g} ms" if slow else ""

        evidence = await self._test_writes(objection, "the disk is not healed")
        if params.trouble != "slow":
            evidence |= await log_sizes(self._cluster, self._targets)
        return evidence | await restart_dead(self._cluster, self._targets_without_server_fault())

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


FAMILY = Family(
    name="disk",
    summary="makes disks full, read-only or slow",
    params=DiskParams,
    choose=choose,
    build=DiskFault,
    effects=(Effect.RESTARTS, Effect.FAILS_DISK, Effect.SLOWS_DISK),
    resources=("servers", "flushes"),
    waives=_waived_resources,
    spans_ms={"hold_ms": HOLD_MS},
    uses=("disk", "flush_delay"),
)
