"""Finds out which requests of a new cluster contain the `key` of [lease]. A wrong key is an error before any fault."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from kingslayer.api.errors import ContractError
from kingslayer.api.parts import StatementReport
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.causes import Cause
from kingslayer.nemesis.lease_matches import labels
from kingslayer.nemesis.statement_relays import Relays
from kingslayer.text.short_forms import cut

POLL_S: Final = 0.1
SLACK_S: Final = 3.0
"""How much longer than one lease to wait for a request with the key."""
_STATEMENTS_SHOWN: Final = 8
_TITLE_CHARS: Final = 120


class WrongLeaseKey(ContractError):
    """No request contains the key. Each fault at the lease would hit nothing."""

    cause = Cause.WRONG_LEASE_KEY

    def __init__(self, key: str, report: StatementReport) -> None:
        hint = "give the lease's table, its key in Redis, or the id of its advisory lock, as a whole word"
        titles = [cut(seen.title, _TITLE_CHARS) for seen in report.seen.values()]
        if titles:
            hint += "\nthe nodes have sent these requests, shown without their values:\n  "
            hint += "\n  ".join(titles[:_STATEMENTS_SHOWN])
        super().__init__(f"no request to the store contains {key!r}, the `key` of [lease]", hint)


async def show_matches(cluster: Cluster, show: Callable[[str], None]) -> None:
    """Show the requests since the boot that contain the key. Do nothing if the relays cannot tell.

    Raises:
        WrongLeaseKey: the nodes are at work, and none of their requests contains it.
    """
    lease = cluster.info.lease
    if lease is None or not cluster.watches_lease:
        return

    relays = Relays(cluster, hold_s=0.0, leaves_open=False)
    clock = asyncio.get_running_loop().time
    end_s = clock() + lease.ttl_s + SLACK_S
    report = await relays.report()
    while not (report.matches or report.has_unparsed) and clock() < end_s:
        await asyncio.sleep(POLL_S)
        report = await relays.report()

    if not (report.matches or report.has_unparsed):
        # An application that is still starting has not asked for the lease yet.
        has_started = await cluster.leader() if cluster.has_status else report.seen
        report = await relays.report()
        if has_started and not report.matches:
            raise WrongLeaseKey(lease.key, report)

    if hit := labels(match for match in report.matches if not match.is_spared):
        show(f"faults at the lease {lease.key!r} hit: {'; '.join(hit)}")
    if spared := labels(match for match in report.matches if match.is_spared):
        show(f"these requests contain {lease.key!r} too, but pass as the leader's work: {'; '.join(spared)}")
