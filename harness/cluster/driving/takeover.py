"""Finds out how long the takeover of an orchestrator takes. The runs of one session measure that once.

The measurement has a boot and a history of its own. So its fault is recorded, and no anomaly of the run depends on it.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Final, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError
from kingslayer.api.leader_lease import LeaderLease
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.failover import PATIENCE_S, until_one_leads
from kingslayer.harness.cluster.driving.leader_guess import LeaderGuess
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.causes import Cause
from kingslayer.history.op import HEAL, INJECT, NEMESIS, Call
from kingslayer.nemesis import Nemesis
from kingslayer.options.config import RunConfig
from kingslayer.platforms.files import lock

HISTORY: Final = "takeover.jsonl"
SESSION_FOLDER: Final = "KINGSLAYER_TAKEOVERS"
"""The environment variable with the folder in which the runs of a session share their measurement."""
POLL_S: Final = 0.1
PAUSE_S_MAX: Final = PATIENCE_S + 5
"""Outlasts a lease of 30 s, which is a common default."""
LEASES_MAX: Final = 3
"""How many stated leases to wait for. A standby may ask for the lease only as often as it lasts."""
SESSION_S_MAX: Final = 10.0
"""How long to wait after the paused leader was killed. A lock that ends with its connection is free at once."""
SETTLE_S: Final = 15.0
"""How long a cluster runs undisturbed before a second try. A standby may first have to catch up with the leader."""
LONG_S: Final = 8.0
"""From this takeover time on, the user is told how to shorten it."""


class Takeover(msgspec.Struct, frozen=True):
    """How long the other nodes need to replace a leader; 0 if that is unknown.

    Attributes:
        leads_by_session: they did so only when the leader was dead, and not while it was paused.
        waited_in_vain_s: if they never did, how long the leader was away.
        settle_s: how long a new cluster must run before a standby can take over.
        lasted_s: how long the takeover took that was measured. `seconds` is at least the stated lease.
    """

    seconds: float = 0.0
    leads_by_session: bool = False
    waited_in_vain_s: float = 0.0
    settle_s: float = 0.0
    lasted_s: float = 0.0

    def sentence(self, lease: LeaderLease | None) -> str:
        """Say how long the lease really lasted, and whether that contradicts the description; empty if unmeasured."""
        if not self.lasted_s:
            return ""
        text = f"another node took over {self.lasted_s:g} s after the leader was"
        text += " killed" if self.leads_by_session else " paused"
        if lease is None or self.leads_by_session:
            return text
        # A leader may have been about to renew its lease, and a standby may ask only once in each lease.
        is_plausible = lease.ttl_s / LEASES_MAX <= self.lasted_s <= 2 * lease.ttl_s + 1
        return text if is_plausible else f"{text}, so `ttl_s = {lease.ttl_s:g}` in [lease] is probably wrong"

    @property
    def advice(self) -> str:
        """What the user can do to test more takeovers; empty if nothing is needed."""
        if self.seconds >= LONG_S:
            return f"a takeover takes {self.seconds:g} s: with a lease of about 3 s, the test has time for more of them"
        return ""


class _Attempt(NamedTuple):
    """A fault at the leader, how long to wait for a successor, and how long to wait before."""

    kind: str
    limit_s: float
    settle_s: float = 0.0


class NoTakeover(ContractError):
    """No standby has replaced the leader of a new cluster. Each test of a takeover would wait in vain, too."""

    cause = Cause.NO_TAKEOVER

    def __init__(self, waited_s: float, lease: LeaderLease | None) -> None:
        if lease:
            advice = f"see in the standbys' logs why they wait, and check `ttl_s = {lease.ttl_s:g}` in [lease]"
        else:
            advice = (
                'if the lease lasts longer, add a line such as this at the top: lease = { key = "lock", ttl_s = 60 }'
            )
        super().__init__(
            f"no other node took over within {waited_s:g} s from a leader that was paused or dead",
            f"{advice}\nif a takeover was due, add `failover_s = {waited_s:g}`. A missing one is then an anomaly",
        )


@contextmanager
def shared_in(folder: Path) -> Iterator[None]:
    """Let the runs that start in this block share their measurement, in an empty folder."""
    before = os.environ.get(SESSION_FOLDER, "")
    os.environ[SESSION_FOLDER] = str(folder)
    try:
        yield
    finally:
        os.environ[SESSION_FOLDER] = before


async def once_in_session(config: RunConfig, cluster: Cluster, measure: Callable[[], Awaitable[Takeover]]) -> Takeover:
    """Return what another run of the session has measured with the same options, or else measure."""
    options = {name: config.options.get(name) for name in cluster.info.options}
    key = msgspec.json.encode([config.system, config.version, options])
    async with _locked(hashlib.sha256(key).hexdigest()) as file:
        if file and (stored := file.read()):
            return msgspec.json.decode(stored, type=Takeover)
        takeover = await measure()
        if file and takeover != Takeover():
            file.write(msgspec.json.encode(takeover))
        return takeover


@asynccontextmanager
async def _locked(name: str) -> AsyncIterator[IO[bytes] | None]:
    """Wait for a file in the session's folder. Give None outside a session, or on another machine."""
    folder = os.environ.get(SESSION_FOLDER)
    if not (folder and os.access(folder, os.W_OK)):
        yield None
        return

    with Path(folder, name).open("a+b") as file:
        while True:
            with suppress(BlockingIOError):
                lock(file, wait=False)
                break
            await asyncio.sleep(POLL_S)
        file.seek(0)
        yield file


async def measure(cluster: Cluster, guess: LeaderGuess | None, folder: Path, missing: Collection[str]) -> Takeover:
    """Pause the leader until another node leads. If none does, kill it. `missing` are the faults to do without."""
    ttl_s = cluster.info.lease.ttl_s if cluster.info.lease else 0.0
    expiry_s = LEASES_MAX * ttl_s + SESSION_S_MAX if ttl_s else PAUSE_S_MAX
    attempts = [_Attempt("pause", expiry_s)]
    if ttl_s:
        attempts.append(_Attempt("pause", expiry_s, settle_s=SETTLE_S))
    attempts.append(_Attempt("kill", expiry_s if "pause" in missing else SESSION_S_MAX))
    attempts = [attempt for attempt in attempts if attempt.kind not in missing]

    leader = await _first_leader(cluster)
    if leader is None or not attempts:
        return Takeover()

    loop = asyncio.get_running_loop()
    faults = Nemesis(cluster)
    with closing(Recorder(folder / HISTORY)) as recorder:

        async def perform(call: Call) -> None:
            recorder.record(NEMESIS, "invoke", call.f, None, call.key, call.value)
            recorder.record(NEMESIS, "ok", call.f, None, call.key, await faults.invoke(call))

        for number, (kind, limit_s, settle_s) in enumerate(attempts):
            if settle_s:
                await asyncio.sleep(settle_s)
                leader = await _first_leader(cluster) or leader
            try:
                await perform(Call(INJECT, number, {"kind": kind, "target": "one", "nodes": [leader]}))
                start_s = loop.time()
                with suppress(TimeoutError):
                    async with asyncio.timeout(limit_s):
                        await until_one_leads(cluster, [name for name in cluster.serving if name != leader], guess)
                    lasted_s = max(POLL_S, round(loop.time() - start_s, 1))
                    # A part of the lease had passed when the fault began. The next fault may meet a whole one.
                    by_session = kind == "kill" and number > 0
                    return Takeover(max(ttl_s, lasted_s), by_session, settle_s=settle_s, lasted_s=lasted_s)
            finally:
                await perform(Call(HEAL, number, {"kind": kind}))
    return Takeover(waited_in_vain_s=expiry_s)


async def _first_leader(cluster: Cluster) -> str | None:
    """Return the leader of a new cluster. Its nodes may be ready before one of them has the lease."""
    for _ in range(round(SESSION_S_MAX / POLL_S)):
        leader = await cluster.leader()
        if leader or not cluster.has_status:
            break
        await asyncio.sleep(POLL_S)
    return leader
