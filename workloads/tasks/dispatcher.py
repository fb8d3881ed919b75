"""A queue hands out any waiting task. So one dispatcher claims, and passes each claim to the script of its task.

The usual load pauses while scripts play.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any, Final, NamedTuple, Protocol

from kingslayer.api.facets import Claim
from kingslayer.api.features import Features
from kingslayer.history.op import Call
from kingslayer.workloads.scripts.clients import PATIENT_S, ScriptClient, least_busy
from kingslayer.workloads.scripts.play import Stage, within
from kingslayer.workloads.scripts.script import ScriptRequest, Side
from kingslayer.workloads.scripts.times import TICK_S, Timer, now_s
from kingslayer.workloads.tasks.client import Board, report
from kingslayer.workloads.tasks.drain import AGAIN_MAX

CLAIMS_AT_ONCE: Final = 3
"""While claims get tasks, this many are sent side by side. More would mostly lose their race for the same task."""
REPEAT_BEATS: Final = 0.4
"""The pause between claims that each follow a repeated report. A timeout must not be a multiple of it."""


class Wish(NamedTuple):
    """The claim that a script waits for: its timeout and its client if they matter, and the clients to avoid."""

    timeout_s: float | None
    client: ScriptClient | None
    avoided: list[ScriptClient]


class Recipient(Protocol):
    """What the dispatcher needs of a script's task."""

    @property
    def awaited_claim(self) -> ScriptRequest | None:
        """The script's request for a claim, if it waits for one."""

    @property
    def wish(self) -> Wish | None:
        """The claim that the script waits for, if any."""

    @property
    def must_stay(self) -> bool:
        """Whether nobody may claim now, because the script needs its task in the queue."""

    async def repeat_reports(self) -> bool:
        """Send the reports that must precede each claim, and return whether there were any."""

    async def receive(self, client: ScriptClient, claim: Claim, timer: Timer) -> None:
        """Take over a claim of the task."""


class Dispatcher:
    """Claims while any script wants a claim, unless another one needs its task to stay in the queue.

    Attributes:
        has_twins: whether a client may report on the claim of another one.
        tasks: the tasks of the scripts in progress, by name.
        drains: it also claims if no script wants a claim.
        paused_s: for how long scripts have kept it from claiming.
        sweep: is locked while its claims are open.
        refuses_after_failure: by report, whether the queue has refused it for a claim that had failed.
    """

    stage: Stage

    def __init__(self, board: Board, features: Features, *, has_twins: bool) -> None:
        self.has_twins = has_twins
        self.board = board
        self.features = features
        self.tasks: dict[str, Recipient] = {}
        self.drains = False
        self.paused_s = 0.0
        self.sweep = asyncio.Lock()
        self.has_news = asyncio.Event()
        self.refuses_after_failure: dict[str, bool] = {}
        self._renamings = 0

    async def run(self, stage: Stage) -> None:
        """Claim for the scripts until the run ends."""
        self.stage = stage
        parallel_claims = 1
        last_grant_s = now_s()
        while not stage.is_hopeless:
            self.has_news.clear()
            wanting = [task for task in self.tasks.values() if task.awaited_claim]
            if not (wanting or self.drains):
                await self.has_news.wait()
                last_grant_s = now_s()
                continue
            if stage.outage.is_on or any(task.must_stay for task in self.tasks.values()):
                await asyncio.sleep(TICK_S)
                self.paused_s += TICK_S
                continue

            # A wrong heartbeat keeps a task only if it meets the expired claim before the next claim does.
            reports_sent = [await task.repeat_reports() for task in wanting]
            claims = parallel_claims if self.drains else min(parallel_claims, len(wanting))
            async with self.sweep:
                grants = await asyncio.gather(*(self._claim_for(wanting) for _ in range(claims)))
            parallel_claims = CLAIMS_AT_ONCE if all(grants) else 1
            if any(grants):
                last_grant_s = now_s()
            elif any(reports_sent):
                await asyncio.sleep(REPEAT_BEATS * stage.times.beat_s)
            else:  # slow down, so that a slow reaper causes no flood
                pause_s = min(TICK_S + (now_s() - last_grant_s) / 50, 0.5)
                await within(pause_s, self.has_news.wait())
                await stage.pool.await_slot()

    async def claim(self, client: ScriptClient, timeout_s: float, side: Side | None = None) -> bool:
        """Ask for any task once, and return whether there was one. Complete it if no script wants it."""
        sides = self.stage.sides
        async with client.turn():
            node = await sides.bring(client, side) if side and sides else ""
            suffix = f"-{self._renamings}" if self._renamings else ""
            worker = f"cycle-w{client.process}{suffix}"
            capabilities = ["cpu", "gpu"] if "capabilities" in self.features else []  # all that a task may need
            value = {"worker": worker, "capabilities": capabilities, **self.timeout_field(timeout_s)}
            answer = await client.send(Call("claim", None, value, 0.0 if side else PATIENT_S))
            if side and sides:
                sides.note_answer(node, answer)
            if not answer.is_ok:
                return False

            claim: Claim = self.board.held[worker].pop()
            if self.board.claims[claim.task] > AGAIN_MAX:  # completions have no effect
                self.stage.is_hopeless = True
            owner = self.tasks.get(claim.task)
            if owner is None:
                await client.send(report(claim, "complete", 0))
            else:
                await owner.receive(client, claim, Timer(answer.asked_s, now_s(), timeout_s))
        return True

    def timeout_field(self, timeout_s: float) -> dict[str, Any]:
        """Return the field by which a claim or a heartbeat asks for a timeout other than the run's."""
        return {} if timeout_s == self.stage.times.usual_s else {"timeout_s": timeout_s}

    def rename_workers(self) -> None:
        """Give all workers new names, so that a twin's delayed request matches no later claim."""
        self._renamings += 1

    async def _claim_for(self, wanting: list[Recipient]) -> bool:
        """Claim with the timeout and the client that suit the most waiting scripts."""
        pool = self.stage.pool
        wishes = [wish for task in wanting if (wish := task.wish)]
        if not (wishes or self.drains):
            return False
        timeout_s = min((wish.timeout_s for wish in wishes if wish.timeout_s), default=self.stage.times.usual_s)
        if chosen := next((wish.client for wish in wishes if wish.client), None):
            return await self.claim(chosen, timeout_s)

        # A successor must be another client. So first claims go to one half of the clients, and leave the other half.
        avoided = Counter(client for wish in wishes for client in wish.avoided)
        if not pool.holds_many:  # a client can keep only one claim, so prefer those without one
            candidates = [client for client in pool.clients if not client.roles] or pool.clients
        else:
            candidates = pool.clients if avoided else pool.clients[: len(pool.clients) // 2]
        fewest = min(avoided[client] for client in candidates)
        least_avoided = [client for client in candidates if avoided[client] == fewest]
        return await self.claim(least_busy(least_avoided), timeout_s)
