"""The fault `statement` with `lease = true`: a node's requests about the lease fail, and all its other requests pass.

A leader that loses its whole store cannot work. This one can, so it must notice by itself that its lease has ended.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from kingslayer.api.errors import Definite, FaultError, ImpossibleFault
from kingslayer.api.protocols import Cluster
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.nemesis.lease_matches import are_about_one_thing, labels
from kingslayer.nemesis.measure import log_sizes
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.statement_relays import Relays
from kingslayer.promises.store_situations import UNRELATED_HITS

POLL_S: Final = 0.1
ACTIONS: Final = ("refuse", "lose", "delay")


def lease_key(cluster: Cluster, action: str) -> str:
    """Return the key of the lease. Raise ImpossibleFault if no fault with this action can aim at it."""
    lease = info_of(cluster.system).lease
    if lease is None:
        hint = "add the table [lease] with `key` and `ttl_s`"
        raise ImpossibleFault("a fault with `lease = true` must know the lease", hint, "statement")
    if action not in ACTIONS:
        hint = f"choose one of {', '.join(ACTIONS)}"
        raise ImpossibleFault(f"a fault with `lease = true` cannot have the action {action}", hint, "statement")
    return lease.key


class AtLease:
    """A fault that hits each request of its targets that names the lease, until the heal.

    With the action "delay", the requests hang until then. The injection waits for the first hit.
    """

    def __init__(self, cluster: Cluster, nodes: Sequence[str], action: str, within_s: float) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._action = action
        self._within_s = within_s
        self._key = lease_key(cluster, action)
        self._relays = Relays(cluster, hold_s=0.0, leaves_open=False, naming=self._key)
        self._evidence: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        """Arm the relays, and wait until they have hit a request.

        Raises:
            Definite: the relays cannot read the requests.
            FaultError: they can, but none names the lease.
        """
        details = await log_sizes(self._cluster, self._nodes)
        clock = asyncio.get_running_loop().time
        end_s = clock() + self._within_s
        await self._relays.arm(self._action, self._nodes, None)

        report = await self._relays.report()
        while not report.hits and clock() < end_s:
            await asyncio.sleep(POLL_S)
            report = await self._relays.report()

        if not report.hits:
            await self._relays.release()
            if report.has_unparsed:
                raise Definite("the lease was not hit: only requests to PostgreSQL or Redis without TLS can be read")
            raise FaultError(
                f"no request of {', '.join(self._nodes)} named the lease {self._key!r} within {self._within_s:g} s",
                "correct `key` in [lease]: give the key or the table that each renewal names",
            )

        titles = {name: seen.title for name, seen in report.seen.items()}
        hits = Counter(titles.get(statement, statement) for _, statement in report.hits)
        return details | {
            "action": self._action,
            "nodes": list(self._nodes),
            "hits": dict(hits),
            "seen": sorted(hits),
            "effects": [Effect.LOSES_SERVICE],
        }

    async def verify(self) -> dict[str, Any]:
        """Return the evidence. The relay counts a refusal or a lost answer only when the database has answered."""
        return {"hits": len((await self._relays.report()).hits)}

    async def heal(self) -> dict[str, Any]:
        """Let all requests pass, also those that hang. Restart the nodes that have exited."""
        report = await self._relays.report()
        hit = {statement for _, statement in report.hits}
        lease_matches = [match for match in report.matches if not match.is_spared]
        if not are_about_one_thing(hit, lease_matches):
            # A second attempt to heal finds the relays released, so keep this.
            self._evidence[UNRELATED_HITS] = labels(match for match in lease_matches if match.statement in hit)

        await self._relays.release()
        return self._evidence | await revive(self._cluster, self._nodes)
