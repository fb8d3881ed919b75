"""Crash point: a server is killed in a system call on a data file, or the call is torn, failed or delayed.

Each action stays within what a machine may do to a correct server:

- kill, power: as in the families of these names. The held call never happens. With `after`, the call and the flushes
  that follow it happen, and no later change to a file does.
- tear: the power fails when all earlier writes, and the first sectors of this one, have reached the disk.
- fail: the call returns EIO and does nothing. The server may end or give up, so the heal starts it again. Linux AIO
  reports a disk's errors in another way, so its requests never fail.
- delay: the disk is slow.

The base class in points.py chooses a site, suspends the thread that gets there, and records that in `hits`.

seccomp reports the calls to the agent. The fault is verified by the agent's record of the blocked call, and by the exit
of a killed server. If a background task runs at least every 10 s, `kill` and `power` may wait for it past the fault's
scheduled end. Successive faults then hit before and after the first call at each of its sites, and then the later
calls, up to the eighth.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Final, Literal

from kingslayer.api.protocols import Cluster
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.power import Power, PowerParams
from kingslayer.nemesis.family import Family, log_uniform
from kingslayer.nemesis.measure import log_sizes
from kingslayer.nemesis.points import (
    CRASHES,
    DURING,
    HOLD_MS_MAX,
    INTERVAL_S,
    WHY_NOT_IN_ALL,
    WORDING,
    AtPoint,
    PointParams,
    choose_during,
    choose_hold_ms,
)
from kingslayer.nemesis.targets import pick

Action = Literal["kill", "power", "tear", "fail", "delay"]
ACTIONS: Final[tuple[Action, ...]] = ("kill", "kill", "power", "power", "tear", "fail", "delay")
"""The actions of random plans. One that is listed twice is twice as likely."""


class CrashPointParams(PointParams, frozen=True, kw_only=True):
    """A server's file operations become failpoints, without a special build.

    This finds bugs that need a crash at one exact moment, such as between a write and its fsync. One thread is blocked
    just before it creates, writes, flushes or otherwise changes a file in the node's folder. The other threads keep
    running, so they may acknowledge data that is not stored yet. Then comes the `action`.

        kingslayer run etcd:3.5.1 --nodes 1 --nemesis crash-point

    A *site* is a system call together with a file, such as `fdatasync of data/member/wal/*.wal`. A run stores up to
    1,000 sites in sites.json, and says which of them no fault has hit. Replays and `kingslayer shrink` wait for the
    site that was hit.

    The fault needs Linux 5.5, and 5.6 for `tear`. It does not see writes through `mmap` or io_uring, output on stdout
    and stderr, or a truncation by `openat2`. If a file reuses the descriptor of a closed socket, its writes are missed
    for up to 0.2 s. A signal may interrupt a watched call with EINTR. The server is slower for the whole run.
    """

    action: Action
    """What happens to the blocked call.

    - `kill`: the server is killed, and the call never happens.
    - `power`: the node also loses its [power](#power). Without loop devices, or if the system does not survive `power`,
      this action and `tear` only kill.
    - `tear`: only the first 512-byte sectors are written, and the server is killed. Not for copies inside the kernel,
      such as `sendfile`.
    - `fail`: the call returns EIO. The server may then exit or panic. Not for Linux AIO.
    - `delay`: the call continues.
    """
    after: bool | None = None
    """Whether `kill` and `power` come just after the call instead.

    Without this and `site`, successive faults try both.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.after and self.action not in CRASHES:
            raise ValueError(f"`after` works only with the actions {' and '.join(CRASHES)}")

    def sides(self) -> tuple[bool, ...]:
        """Return the allowed crash positions, preferred first: True for after the system call, False for before it."""
        # The fault has no choice here. Unless `after` is set, it strikes before the call.
        if self.after is not None or self.site or self.action not in CRASHES:
            return (bool(self.after),)
        # A power cut before a flush loses the most data. A kill loses none, and leaves the call's change behind.
        return (True, False) if self.action == "kill" else (False, True)


def choose(random: Random, nodes: Sequence[str]) -> CrashPointParams:
    """Choose random target nodes, a failpoint action, and which occurrence of the system call triggers it."""
    target = pick(random, nodes)
    action = random.choice(ACTIONS)
    hold_ms = choose_hold_ms(random, action)
    # Favour early calls: the fault waits only a few seconds, and a rare call may not come often in that time.
    nth = int(log_uniform(random, 1, 12, 2))
    return CrashPointParams(*target, action=action, hold_ms=hold_ms, nth=nth, during=choose_during(random, DURING))


def _why_power_stays_on(cluster: Cluster, action: Action) -> str:
    """Return why an action that loses or tears unflushed data must only kill the server; empty if it need not."""
    info = info_of(cluster.system)
    # A system that does not list what it survives is expected to survive everything.
    # `not_in_all` has the faults that the system asks to be spared.
    survives_power_cut = "power" not in info.not_in_all and (not info.survives or "power" in info.survives)
    if action in ("power", "tear") and not survives_power_cut:
        return "the system does not promise to survive a power cut, so the server was only killed"
    has_disks = all(hasattr(node, "disk") for node in cluster.nodes.values())
    if action == "power" and not has_disks:
        return "no disk of its own, so the power stayed on"
    return ""


class CrashPoint(AtPoint):
    """A fault that crashes a server at a system call on a data file, or tears, fails or delays that call."""

    def __init__(self, cluster: Cluster, params: CrashPointParams) -> None:
        why_not = _why_power_stays_on(cluster, params.action)
        action = "kill" if why_not else params.action
        super().__init__(cluster, params, lambda node: node.file_points, action, params.nth, params.sides())
        self._notes = {"note": why_not} if why_not else {}
        self._power: Power | None = None

    async def inject(self) -> dict[str, Any]:
        """Wait for the failpoint. For "power", it only kills the server, so the unflushed data is dropped here."""
        details = await self._log_sizes() | await super().inject()
        if self._action == "power" and self.hits:
            self._power = Power(self._cluster, PowerParams("one", tuple(self.hits)))
            await self._power.cut()
        if self.hits:
            first_hit = next(iter(self.hits.values()))
            # The stored schedule gets `nth`, so that a replay waits for the same call.
            details |= self._notes | {"nth": first_hit.nth}
        return details

    async def verify(self) -> dict[str, Any]:
        """Check the failpoint's action and, after a power cut, that exactly the unflushed test data is gone."""
        evidence = await self._power.verify() if self._power else {}
        return evidence | await super().verify()

    async def heal(self) -> dict[str, Any]:
        """Restart the servers. A server whose call failed is killed first, because it may be alive but unusable."""
        await self._disarm()
        await self._kill([name for name, hit in self.hits.items() if hit.action == "fail"])
        if self._power:
            await self._power.mend()
        return await self._log_sizes() | await super().heal()

    async def _log_sizes(self) -> dict[str, Any]:
        """Return the sizes of the logs if a call is to fail, so that checkers can excuse the panic that may follow."""
        return await log_sizes(self._cluster, self._params.nodes) if self._action == "fail" else {}

    def _may_hit(self, site: str) -> bool:
        """Return whether the fault may choose this system call. Only a write can be torn."""
        return super()._may_hit(site) and (self._action != "tear" or site.startswith("write "))


FAMILY = Family(
    name="crash-point",
    summary="failpoints in system calls on data files: kill, power, tear, fail, delay",
    params=CrashPointParams,
    choose=choose,
    build=CrashPoint,
    effects=(Effect.RESTARTS, Effect.COMPACTS, Effect.FAILS_CALLS),
    resources=("servers", "flushes"),
    why_not_in_all=WHY_NOT_IN_ALL,
    uses=("file_points",),
    may_use=("disk",),
    interval_s=INTERVAL_S,
    spans_ms={"hold_ms": (0, HOLD_MS_MAX)},
    decides=("site", "nth", "within_s", "after", "killed_at"),
    wording=WORDING,
)
