"""A task in the hands of an agent: it keeps the task while it works, and reports the result once."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Any, Final, Self

from msgspec.structs import replace

from kingslayer.addons.team.leases.keeping import RENEWALS, LeasedKey
from kingslayer.addons.team.limits import RESULT_BYTES_MAX, as_json, require_lease, require_names, require_time
from kingslayer.addons.team.storage.calls import LOG, PAUSE_S, FacetClients, UnreachableError
from kingslayer.addons.team.storage.store import Store
from kingslayer.addons.team.storage.versions import UnreadableError
from kingslayer.addons.team.tasks.card_index import CardIndex, NoTaskError
from kingslayer.addons.team.tasks.cards import Card, Event, LostError
from kingslayer.addons.team.threads.background import BackgroundJob
from kingslayer.api.errors import OpError, UsageError, describe

CHECK_S: Final = 1.0
GIVE_BACK_S: Final = 3.0
OUTAGE_S: Final = 3600.0
"""How long an agent waits for a service that does not answer."""


def check_s(lease_s: float) -> float:
    """Return how often an agent looks whether it still has its task."""
    return min(CHECK_S, lease_s / RENEWALS)


class ClaimKeys:
    """Makes the keys that say that the agents of claims live.

    Args:
        leases: calls of the facet "leases".
        store: where the keys are.
        now_s: the clock; see belief.now_s.
        is_renewing: whether claims renew their keys in the background. A workload lets them lapse.
    """

    def __init__(
        self, leases: FacetClients, store: Store, now_s: Callable[[], float], *, is_renewing: bool = True
    ) -> None:
        self.is_renewing = is_renewing
        self.leases = leases
        self.now_s = now_s
        self._store = store

    async def new(self, lease_s: float) -> LeasedKey:
        """Create a leased key for a claim.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        key = LeasedKey(self.leases, self._store.leased_name(f"live/{secrets.token_hex(8)}"), lease_s, self.now_s)
        await self.leases.repeat(lambda: key.create(True))
        return key

    @staticmethod
    def name_of(key: LeasedKey | None) -> str:
        """Return the name by which a claim knows its key."""
        return key.name.rpartition("/")[2] if key else ""


class ClaimedTask:
    """A task that this agent has claimed. As a context manager, it ends as the body of Team.work does.

    If the agent is silent for the task's lease, others can have the task. If nobody took it, the agent gets it back,
    and its work counts however late it comes.

    Args:
        card: with this agent's claim.
        payload: the work.
        key: the claim's key, which is renewed in the background; None if the claim ends at a fixed time.

    Attributes:
        id, payload, type: the id, payload and type of the task.
        after: the ids of the tasks that it has waited for. Team.task returns their results.
        lease_s: if this agent is silent for this long, others can have the task.
        epoch: grows with each claim of the task.
        result: set this to any JSON; it is stored when the task is completed.
        is_open: whether the task waits for a result of this agent.
        lost: set if the agent has lost the task. It should stop then: the next agent waits for that, up to one lease.
        lost_to: who has it now, or how it ended.
        pause_s: after `fail` or `postpone`, how long nobody gets the task.
        is_postponed: whether `postpone` has spared a try. It does so only POSTPONEMENTS_MAX times.
        loop: the event loop of the agent's work.
    """

    def __init__(self, card: Card, payload: Any, cards: CardIndex, keys: ClaimKeys, key: LeasedKey | None) -> None:
        assert card.claim is not None
        self.id = card.id
        self.payload = payload
        self.type = card.type
        self.after = card.after
        self.epoch = card.epoch
        self.lease_s = card.lease_s
        self.result: Any = None
        self.is_open = True
        self.lost = asyncio.Event()
        self.lost_to = ""
        self.pause_s = 0.0
        self.is_postponed = False
        self._card = card
        self._claim = card.claim
        self._cards = cards
        self._keys = keys
        self._key = key
        self._named = card.claim.key  # a new key keeps nobody out before the card names it
        self.loop = asyncio.get_running_loop()

        # If an earlier agent still has to stop, `wait_for_predecessors` starts the time limit.
        self._overdue_at_s = inf if card.timeout_s is None or card.stopping else keys.now_s() + card.timeout_s
        self._is_overdue = False
        self._renewal = BackgroundJob(keys.leases.background, self._keep) if key and keys.is_renewing else None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self.settle(error)

    @property
    def is_kept(self) -> bool:
        """Whether this process has a key for the claim, and so must end it."""
        return self._key is not None

    @property
    def until_s(self) -> float:
        """Until when no other agent begins the task, on the clock belief.now_s. It grows with each renewal."""
        key = self._key

        # A new key keeps other agents out only once the task's card names it.
        return key.until_s if key and ClaimKeys.name_of(key) == self._named else -inf

    def is_held(self) -> bool:
        """Return whether the work may go on. While the lease may have ended, it says no; later perhaps yes."""
        if self._claim.until_s is not None:
            return self.is_open and self._cards.time_s() < self._claim.until_s
        return self.is_open and self._keys.now_s() < self.until_s

    async def complete(self) -> bool:
        """Report the result. Return False if it does not count; `lost_to` says why.

        That is so if somebody else has taken the task meanwhile. A result that cannot be stored is a failure.

        Raises:
            UnreachableError: the service did not answer for OUTAGE_S.
        """
        try:
            result = as_json("a result", self.result, RESULT_BYTES_MAX)
        except UsageError as error:
            if await self.fail(error.message):
                self.lost_to = error.message
            return False
        return await self._end("completed", more={} if result is None else {f"task/{self.id}/result": result})

    async def fail(self, text: str) -> bool:
        """Report a failure, and return whether it counts. If the task has tries left, it is ready again after a pause.

        Args:
            text: why, such as the end of the output.
        """
        return await self._end("failed", text)

    async def postpone(self, pause_s: float | None = None, text: str = "") -> bool:
        """Say "not now", as at a rate limit, and return whether that counts. It uses up no try.

        Args:
            pause_s: how long nobody gets the task. By default, twice as long as the last time.
            text: why.
        """
        require_time("a pause", pause_s)
        return await self._end("postponed", text, pause_s=pause_s)

    async def offer(self, agent: str = "") -> bool:
        """Give the task up, and reserve it for a minute for `agent`, or else for any other agent.

        Return whether the offer counts.
        """
        require_names(*filter(None, [agent]))
        return await self._end("offered", f"to {agent or 'any other agent'}", to=agent)

    async def give_back(self, text: str) -> None:
        """Let others have the task at once. If the service does not answer, they get it when the claim ends.

        Args:
            text: why.
        """
        try:
            async with asyncio.timeout(GIVE_BACK_S):
                await self._end("given back", text)
        except (UnreachableError, TimeoutError):
            LOG.warning(
                "the task %s could not be given back; other agents can claim it in %g s", self.id, self._card.lease_s
            )

    async def extend(self, for_s: float) -> bool:
        """Let a claim that no process renews last this long from now. Return False if the task is lost."""
        require_lease(for_s)

        def extended(card: Card) -> Card:
            assert card.claim is not None
            until_s = min(self._cards.time_s() + for_s, card.claim.since_s + (card.timeout_s or inf))
            return card if card.claim.key else replace(card, claim=replace(card.claim, until_s=until_s))

        try:
            self._claim = (await self._change(extended)).claim or self._claim
        except LostError as reason:
            self._lose(str(reason))
        return self.is_open

    async def settle(self, error: BaseException | None = None) -> None:
        """End the work: an Exception fails the task, another error gives it back, and without one it is completed."""
        if not self.is_open:
            await self._release()
        elif isinstance(error, Exception):
            await self.fail(describe(error))
        elif error is not None:
            await self.give_back("its agent stopped")
        elif not await self.complete():
            LOG.warning("the work on %s does not count: %s", self.id, self.lost_to)

    async def wait_for_predecessors(self) -> None:
        """Wait until the agents from which the task was taken have stopped, or their leases have ended."""
        if not (keys := [f"live/{key}" for key in self._card.stopping]):
            return
        LOG.info("%s: waiting until its last agent has stopped", self.id)
        try:
            while any(await self._cards.store.get(*keys)):
                await asyncio.sleep(PAUSE_S)
        except BaseException:
            await self.give_back("its agent stopped")
            raise
        self._overdue_at_s = self._keys.now_s() + (self._card.timeout_s or inf)

    async def _end(
        self, what: str, text: str = "", more: Mapping[str, Any] = {}, pause_s: float | None = None, to: str = ""
    ) -> bool:
        """End the claim with an event of the kind `what`, and release its key. Return False if the task was lost."""
        self.is_open = False
        event = Event(what, self._claim.agent, self._cards.time_s(), text.encode(errors="replace").decode())

        def ended(card: Card) -> Card:
            if self._is_overdue:
                raise LostError(self.lost_to)
            return card.ended(event, pause_s, to)

        try:
            card = await self._report(event, ended, more)
        except LostError as reason:
            self._lose(str(reason))
            return False
        finally:
            await self._release()
        self.pause_s = card.not_before_s - event.at_s if card.not_before_s else 0.0
        self.is_postponed = card.postponements > self._card.postponements
        if card.state == "completed" and card.is_awaited:
            with suppress(UnreachableError, NoTaskError):
                await self._cards.wake(self.id)
        return True

    async def _report(self, event: Event, change: Callable[[Card], Card], more: Mapping[str, Any]) -> Card:
        """Make a change as soon as the service answers: finished work must not be thrown away."""
        end_s = self._keys.now_s() + OUTAGE_S
        is_repeated = False
        while True:
            try:
                if is_repeated:  # the last attempt may have stored the event
                    with suppress(NoTaskError):
                        card = await self._cards.card(self.id)
                        if any((earlier.by, earlier.at_s) == (event.by, event.at_s) for earlier in card.events):
                            return card
                return await self._change(change, more)
            except UnreachableError as error:
                if self._keys.now_s() >= end_s or not self._renewal:  # without renewals, the caller can come again
                    raise
                if not is_repeated:
                    LOG.warning(
                        "%s. The work on %s is finished; trying to report it for up to an hour", error.message, self.id
                    )
                is_repeated = True

    async def _change(self, change: Callable[[Card], Card], more: Mapping[str, Any] = {}) -> Card:
        """Change the card as its holder.

        Raises:
            LostError: this agent is not its holder any more.
        """
        token = self._claim.token
        try:
            return await self._cards.change(self.id, lambda card: change(card.held(token, self._cards.time_s())), more)
        except NoTaskError:
            raise LostError("the task no longer exists on the service") from None
        except UnreadableError as error:
            raise LostError(error.message) from None

    async def _release(self) -> None:
        """Say that this agent does not work on the task any more."""
        if self._renewal:
            await self._renewal.stop()
        if self._is_overdue:
            await self._report_overdue()
        key = self._key
        self._key = None
        if key:
            await key.remove()

    async def _keep(self) -> None:
        """Renew the claim until the task ends or is lost."""
        now_s = self._keys.now_s
        lease_s = self._card.lease_s
        renewed_s = now_s()
        is_cut_off = False
        while True:
            await asyncio.sleep(min(check_s(lease_s), max(0, self._overdue_at_s - now_s())))
            if self.is_open and now_s() >= self._overdue_at_s:
                self._is_overdue = True
                self._lose(f"it ran longer than its time limit of {self._card.timeout_s:g} s")
                return await self._report_overdue()
            try:
                if self._key and now_s() - renewed_s >= lease_s / RENEWALS:
                    with suppress(OpError):
                        await self._key.renew()
                        renewed_s = now_s()
                await self._check()
                is_cut_off = False
            except UnreachableError as error:
                if not is_cut_off and self.is_open:
                    LOG.warning("%s. Other agents can claim %s when its lease has ended", error.message, self.id)
                is_cut_off = True
            except LostError as reason:
                if self.is_open:  # otherwise this agent has just ended it
                    self._lose(str(reason))
                return None
            if not self.is_open:
                self._overdue_at_s = inf

    async def _check(self) -> None:
        """Raise LostError if the task is lost. Otherwise revive a lapsed claim, and replace its key if that is gone."""
        card = await self._change(lambda card: card)
        key_name = card.claim.key if card.claim else ""
        if (await self._cards.store.get(f"live/{key_name}")) == [None]:
            self._key = await self._keys.new(self._card.lease_s)
            claim = replace(self._claim, key=ClaimKeys.name_of(self._key))
            key_name = claim.key
            await self._change(lambda card: replace(card, claim=claim))
        self._named = key_name

    async def _report_overdue(self) -> None:
        event = Event("failed", self._claim.agent, self._cards.time_s(), self.lost_to)
        with suppress(LostError, UnreachableError):  # then it counts as silent
            await self._change(lambda card: card.overdue(event))

    def _lose(self, reason: str) -> None:
        """Mark the task as lost, and set the event `lost` in the event loop of the agent's work."""
        self.is_open = False
        self.lost_to = self.lost_to or reason
        if asyncio.get_running_loop() is self.loop:
            self.lost.set()
        elif not self.loop.is_closed():
            self.loop.call_soon_threadsafe(self.lost.set)
