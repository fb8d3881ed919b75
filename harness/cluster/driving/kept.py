"""Plays the script of a kept hold across each fault, on clients beside those of the usual load."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from random import Random
from typing import Final

from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.harness.cluster.evidence.spare_state import CALL_S, PAUSE_S, SpareState
from kingslayer.harness.run.worker import Drive
from kingslayer.history.failures import Failure
from kingslayer.history.op import Call
from kingslayer.units import SECOND_NS
from kingslayer.workloads.holds.kept import KeptScript
from kingslayer.workloads.scripts.clients import Pool, ScriptClient
from kingslayer.workloads.scripts.play import Journal, Play, Stage
from kingslayer.workloads.scripts.player import FALLBACK_TTLS_S
from kingslayer.workloads.scripts.script import Ttl
from kingslayer.workloads.scripts.times import INSTANT_S, LONG_MAX_S

CLIENTS: Final = 3
"""The last holder, the next one, and one that probes."""
RIVAL_S: Final = 1.0
RIVAL_FACTOR: Final = 4
"""A rival's blocking request waits for RIVAL_S, and this many times as long as the grant of a free key took."""


class KeptPlays(SpareState, Generator, Source):
    """The kept holds of a run. `faults_s` is the longest planned time between two probes."""

    what = "long hold"

    def __init__(self, kept: KeptScript, usual: Drive, nodes: Sequence[str], journal: Journal, faults_s: float) -> None:
        super().__init__(nodes)
        self._kept = kept
        self._drive = usual.beside(CLIENTS, CALL_S)
        clients = [ScriptClient(context, self._drive.wake_one) for context in self._drive.contexts]
        self._pool = Pool(clients, nodes=1, rate=lambda: 0.0, holds_many=False)
        for holder in self._pool.holders:
            holder.roles = 1  # it counts as having a role already, so it never probes
        self._stage = Stage(self._pool, kept.source.times, journal)
        self._wanted_ttls_s = (LONG_MAX_S + round(faults_s), LONG_MAX_S, *FALLBACK_TTLS_S, 0.0)
        self._waiting: Play | None = None

    async def run(self) -> None:
        """Let the clients work until the run ends. The last probe may come after the usual load has stopped."""
        try:
            await self._drive.run(self, Random(0), asyncio.Event())  # noqa: S311 - nothing is drawn
        finally:
            await self._drive.close()

    def start(self, random: Random) -> Source:
        """Return the source of the clients' calls."""
        return self

    def next(self, context: Context) -> Call | Wait:
        """Return the call that the script has handed to a client."""
        return self._pool.clients[context.worker].fetch() or Wait(context.time_ns + SECOND_NS)

    async def _visit(self, node: str) -> bool:
        """Take a new hold on a node, and then probe the previous hold. Return whether both steps were conclusive.

        The order matters: a refusal shows that the old key is held only if the node has just granted a free key.
        """
        play = await self._take(node)
        if play is None:
            return False
        timer = play.targets[0].timer
        assert timer is not None
        if self._waiting and not await self._probe(self._waiting, node, timer.answered_s - timer.asked_s):
            return False

        self._waiting = play
        self._pool.holders.reverse()  # the other client takes the next hold
        self.ttl_s = timer.ttl_s if timer.ttl_s < math.inf else 0.0
        return True

    async def _take(self, node: str) -> Play | None:
        """Take a hold with the longest TTL that the node accepts, and return its play; None if the node grants none.

        This plays the script's steps before the fault.
        """
        holder = self._pool.holders[0]
        times = self._stage.times
        refused_ttl_s = math.inf
        self._drive.set_timeout(CALL_S)
        for wanted_ttl_s in self._wanted_ttls_s:
            times.long_s = wanted_ttl_s
            # After a refusal, only a shorter time to live is worth a try.
            if times.seconds(Ttl.LONG) >= refused_ttl_s:
                continue
            await self._drive.move(holder.worker, node)
            play = Play(self._kept.before_fault, self._stage, self._kept.source.new_target)
            play.actors["a"] = holder
            if await play.go_on(play.script):
                return play

            failed = play.answer
            self.last_error = f"{node} did not grant it"
            if failed is None or failed.is_undelivered or failed.failure is Failure.TIMEOUT:
                return None  # the node did not answer, so it has not refused the time to live
            refused_ttl_s = times.seconds(Ttl.LONG)
        return None

    async def _probe(self, play: Play, node: str, free_grant_s: float) -> bool:
        """Play the script's steps after the fault, and return whether they show if the hold has survived.

        `free_grant_s` is how long the node took to grant a free key.
        """
        steps = self._kept.after_fault
        operations = self._kept.source.by_role
        tries_to_take = steps.requests[0].f == operations.take
        if tries_to_take and operations.blocks:
            self._drive.set_timeout(max(RIVAL_S, RIVAL_FACTOR * free_grant_s))

        self.last_error = f"{node} did not answer `{steps.requests[0].f}`"
        for pause_s in (INSTANT_S, PAUSE_S):  # a second client confirms a refusal, which may be a rate limit
            await asyncio.sleep(pause_s)
            await self._drive.move(self._pool.probers[0].worker, node)
            if not await play.go_on(steps):
                return False
            if play.answer is None:
                return True
            if play.answer.is_ok:
                # A read that finds no hold may be stale, so it is conclusive only after repeated misses.
                return play.answer.value is not None or self._note_miss()
        return tries_to_take  # both tries failed, which is evidence only if they tried to take the hold
