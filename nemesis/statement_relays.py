"""Talks to the statement relays of all shared services as if they were one."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from kingslayer.api.parts import StatementReport
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.measure import every


class Relays:
    """The relays as one fault uses them. `Queries.arm` describes the arguments."""

    def __init__(
        self, cluster: Cluster, hold_s: float, *, leaves_open: bool, once: bool = False, naming: str = ""
    ) -> None:
        self._once = once
        self._naming = naming
        self._nodes = cluster.nodes
        self._relays = [service.queries for service in cluster.services.values()]
        self._hold_s = hold_s
        self._leaves_open = leaves_open

    async def arm(
        self, action: str, names: Iterable[str], statements: Sequence[str] | None, spared: Sequence[str] = ()
    ) -> None:
        """Make each relay apply `action` to the `statements` of the named nodes. None means all, and () means none."""
        sources = [self._nodes[name].ip for name in names]
        arming = (
            relay.arm(action, sources, statements, self._hold_s, self._leaves_open, spared, self._once, self._naming)
            for relay in self._relays
        )
        await every(arming, "could not intercept the statements")

    async def report(self) -> StatementReport:
        """Return what the relays have seen and done."""
        reports = [await relay.statements() for relay in self._relays]
        return StatementReport(
            seen={name: seen for report in reports for name, seen in report.seen.items()},
            hits=[hit for report in reports for hit in report.hits],
            held=sum(report.held for report in reports),
            has_unparsed=any(report.has_unparsed for report in reports),
            is_full=any(report.is_full for report in reports),
            matches=[match for report in reports for match in report.matches],
        )

    async def release(self) -> None:
        """End the fault on each relay."""
        await every((relay.release() for relay in self._relays), "could not release the statements")
