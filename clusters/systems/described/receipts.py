"""Keeps the receipts of holds whose renewal answers with a new one, as Azure's queues and locks on an ETag do.

Workloads and the history know a hold by its first receipt. Only the requests have the latest one.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass, field
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite, NotSent
from kingslayer.api.facet_values import Lease
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, Channel
from kingslayer.clusters.systems.described.methods import RENEWALS, Method

HOLDS_MAX: Final = 100_000
"""Limits the memory. The oldest holds are forgotten, and answers about them then count as unknown."""
_OLD: Final = "a renewal may have replaced the receipt"


@dataclass
class _Receipt:
    """What is known of one hold.

    Attributes:
        values: the placeholders that the last renewal has changed.
        unanswered: how many renewals are under way, or have an unknown outcome.
    """

    values: Arguments = field(default_factory=dict)
    unanswered: int = 0


class Receipts:
    """The latest receipts of one facet. All clients share them, because a workload may pass a grant on."""

    def __init__(self) -> None:
        self.by_hold: dict[str, _Receipt] = {}

    def begin(self, hold: Any, arguments: Arguments) -> None:
        """Note a new hold. A server that counts versions may give it the receipt of an earlier one."""
        self.by_hold[_name_of(hold, arguments)] = _Receipt()
        if len(self.by_hold) > HOLDS_MAX:
            del self.by_hold[next(iter(self.by_hold))]


class RenewingChannel:
    """Sends the requests about a hold with its latest receipt; see Channel.

    A request with an old receipt does nothing, but the hold goes on. So its answer must not reach the history.

    Args:
        can_refuse: the methods whose success shows that the server has accepted the receipt.
    """

    def __init__(self, inner: Channel, receipts: Receipts, can_refuse: Collection[str]) -> None:
        self.source = inner.source
        self._inner = inner
        self._receipts = receipts
        self._can_refuse = can_refuse

    async def open(self) -> None:
        await self._inner.open()

    async def close(self) -> None:
        await self._inner.close()

    def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        return self._inner.stream(method, arguments)

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        renewal = RENEWALS[method.facet]
        if renewal.hold not in arguments:
            return await self._inner.ask(method, arguments)

        name = _name_of(arguments[renewal.hold], arguments)
        is_renewal = method.name == renewal.method
        if is_renewal and name not in self._receipts.by_hold:
            raise NotSent("another process has the receipt of this hold")
        receipt = self._receipts.by_hold.get(name) or _Receipt(unanswered=1)

        def may_be_old() -> bool:
            return receipt.unanswered > 0 or self._receipts.by_hold.get(name) is not receipt

        try:
            result = await self._send(method, arguments, receipt, is_renewal=is_renewal)
        except AnsweredNo as refusal:
            if may_be_old():
                raise Indefinite(f"{_OLD}: {refusal.error}") from None
            raise

        if is_renewal:
            # The earlier renewals of unknown outcome have an old receipt now, so they can do nothing any more.
            self._receipts.by_hold[name] = _Receipt({renewal.placeholders[key]: new for key, new in result.items()})
            return None
        is_accepted = method.name in self._can_refuse and result in (None, True)
        if may_be_old() and not is_accepted:
            raise Indefinite(_OLD)
        return result

    async def _send(self, method: Method, arguments: Arguments, receipt: _Receipt, *, is_renewal: bool) -> Any:
        """Send a request. A renewal counts as unanswered, also after a timeout, unless it certainly did nothing."""
        if is_renewal:
            receipt.unanswered += 1
        try:
            return await self._inner.ask(method, arguments | receipt.values)
        except Definite:
            if is_renewal:
                receipt.unanswered -= 1
            raise


def _name_of(hold: Any, arguments: Arguments) -> str:
    """Return what identifies a hold. A lease is passed around as its id."""
    return repr((arguments.get("election"), hold.id if isinstance(hold, Lease) else hold))
