"""Keeps the receipts of holds whose renewal answers with a new one, as Azure's queues and locks on an ETag do.

Workloads and the history know a hold by its first receipt. Only the requests have the latest one.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import ContractError, Definite, Indefinite, NotLeader, NotSent
from kingslayer.api.facet_values import Claim, Grant, Lease
from kingslayer.api.features import OWNER_CHECK, Features
from kingslayer.clusters.systems.described.facet import Arguments, Channel
from kingslayer.clusters.systems.described.methods import RENEWALS, Method, RenewalMethod, methods_of

HOLDS_MAX: Final = 100_000
"""Limits the memory. The oldest holds are forgotten, and answers about them then count as unknown."""
_OLD: Final = "a renewal may have replaced the receipt"

Call = Callable[..., Awaitable[Any]]


@dataclass
class _Receipt:
    """What is known of one hold.

    Attributes:
        values: the fields that renewals have changed.
        unanswered: how many renewals are under way, or have an unknown outcome.
    """

    values: Arguments = field(default_factory=dict)
    unanswered: int = 0


class Receipts:
    """The latest receipts of one facet. All clients share them, because a workload may pass a grant on."""

    def __init__(self) -> None:
        self.by_hold: dict[str, _Receipt] = {}

    def begin(self, hold: Any, arguments: Arguments) -> None:
        """Record a new hold. It replaces an earlier hold with the same receipt, as a server may reuse versions."""
        self.by_hold[_name_of(hold, arguments)] = _Receipt()
        if len(self.by_hold) > HOLDS_MAX:
            oldest_hold = next(iter(self.by_hold))
            del self.by_hold[oldest_hold]

    async def ask(
        self, method: Method, arguments: Arguments, send: Callable[[Arguments], Awaitable[Any]], *, can_refuse: bool
    ) -> Any:
        """Send a call with the latest receipt of its hold, and return its result; True for a successful renewal.

        A request with an outdated receipt does nothing, although the hold is still valid. So if the receipt may be
        outdated, any answer except a clear success raises Indefinite.

        Args:
            can_refuse: whether a success shows that the server has accepted the receipt.
        """
        renewal = RENEWALS[method.facet]
        if renewal.hold not in arguments:
            return await send(arguments)

        hold_name = _name_of(arguments[renewal.hold], arguments)
        is_renewal = method.name == renewal.method
        if is_renewal and hold_name not in self.by_hold:
            raise NotSent("not sent: another process has the receipt of this hold")
        # An unknown hold may have been renewed, so its receipt counts as possibly outdated.
        receipt = self.by_hold.get(hold_name) or _Receipt(unanswered=1)

        def may_be_outdated() -> bool:
            return receipt.unanswered > 0 or self.by_hold.get(hold_name) is not receipt

        if is_renewal:
            receipt.unanswered += 1  # it stays counted, even after a timeout, unless it certainly did nothing
        try:
            result = await send(_with_receipt(arguments, renewal, receipt))
        except Definite as refusal:
            if is_renewal:
                receipt.unanswered -= 1
            if may_be_outdated() and not isinstance(refusal, NotSent | NotLeader):
                raise Indefinite(f"{_OLD}: {refusal.error}") from None
            raise

        if is_renewal:
            # The result False means that the server has refused the renewal.
            latest = receipt.values if result is False else receipt.values | _new_fields(renewal, result)
            if latest == receipt.values:
                receipt.unanswered -= 1
            else:
                # The earlier renewals of unknown outcome have an old receipt now, so they can do nothing any more.
                self.by_hold[hold_name] = _Receipt(latest)
            if result is not False:
                return True

        is_accepted = can_refuse and result in (None, True)
        if may_be_outdated() and not is_accepted:
            raise Indefinite(_OLD)
        return result

    def renewing(self, method: Method, call: Call, features: Features) -> Call:
        """Wrap the method of a Python client, so that it gets the latest receipts."""
        can_refuse = method.name in refusing_methods(method.facet, features)

        async def ask(*positional: Any) -> Any:
            arguments = dict(zip(method.arguments, positional, strict=False))
            return await self.ask(method, arguments, lambda renewed: call(*renewed.values()), can_refuse=can_refuse)

        return ask

    def noting_grants(self, call: Call) -> Call:
        """Wrap the method of a Python client, so that a grant or a claim that it returns begins a hold."""

        async def ask(*positional: Any) -> Any:
            result = await call(*positional)
            if isinstance(result, Grant | Claim):
                self.begin(result, {})
            return result

        return ask


class RenewingChannel:
    """Sends the requests about a hold with its latest receipt; see Channel.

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
        send = partial(self._inner.ask, method)
        return await self._receipts.ask(method, arguments, send, can_refuse=method.name in self._can_refuse)


def refusing_methods(facet: str, features: Features) -> Collection[str]:
    """Return the methods of a program or a Python client whose success shows that the receipt was accepted."""
    if OWNER_CHECK not in features:
        return ("is_held",)
    return [name for name in methods_of(facet) if name not in features.not_for.get(OWNER_CHECK, ())]


def _with_receipt(arguments: Arguments, renewal: RenewalMethod, receipt: _Receipt) -> Arguments:
    """Return the arguments with the latest receipt: in the hold if that has the field, or else as a placeholder."""
    renewed = dict(arguments)
    for name, value in receipt.values.items():
        hold = renewed[renewal.hold]
        if isinstance(hold, Grant | Claim):
            renewed[renewal.hold] = replace(hold, **{name: value})
        else:
            renewed[renewal.placeholders[name]] = value
    return renewed


def _new_fields(renewal: RenewalMethod, result: Any) -> Arguments:
    """Return the fields that a successful renewal has changed, or raise ContractError."""
    if result is None or result is True:
        return {}
    if not isinstance(result, dict) or not result.keys() <= renewal.placeholders.keys():
        raise ContractError(
            f"{renewal.method} returned {result!r}, which is not a new receipt",
            f'return only the fields that change ({", ".join(renewal.placeholders)}), as in {{"id": "7"}}',
        )
    return result


def _name_of(hold: Any, arguments: Arguments) -> str:
    """Return the key of a hold in `Receipts.by_hold`. A lease's key has its id, which is all that later calls pass."""
    return repr((arguments.get("election"), hold.id if isinstance(hold, Lease) else hold))
