"""Statement: failpoints at the statements that replicas send to PostgreSQL or Redis.

One fault has one action, and applies it to each distinct statement, so a rare statement is hit as surely as a frequent
one. The stored schedule lists the statements that were hit, and `shrink` removes those that do not matter.

A *relay* in front of each database parses the statements, and *hits* one by applying the action to it. A *sweep* is the
period in which the relays do so. A statement is *owed* a hit while this action has never hit it.

A *replica* is a server under test, and a *session* is its connection to the database. A replica that *vanishes* is
killed while the relay keeps its sessions open, as if its machine had lost power. If the system declares
`open_session_s`, the database must end such a session by itself within that time.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Annotated, Any, Final, Literal, get_args

import msgspec

from kingslayer.api.capabilities import HasServices
from kingslayer.api.errors import Definite
from kingslayer.api.parts import StatementReport
from kingslayer.api.protocols import Cluster, Fault
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.families.query_pause import QueryPause, QueryPauseParams
from kingslayer.nemesis.families.query_reset import QueryReset, QueryResetParams
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.measure import LOGS, PAUSE_S, every, log_sizes, signal_servers, states, until, wait_states
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.targets import TargetParams
from kingslayer.platforms.signals import SIGKILL
from kingslayer.text.short_forms import cut, plain

Action = Literal["refuse", "lose", "delay", "vanish"]

POLL_S: Final = 0.1
HOLD_MS_MAX: Final = 20_000
OVERTIME_S: Final = 8.0
"""How much longer than planned a fault waits for statements that its action has never hit, such as a reaper's."""
RECENT_S: Final = 3.0
"""A statement is no longer expected once it has been absent for this long, plus its longest absence before."""
_NAMES_CHARS: Final = 250
"""The room for the statements' names in a report, which they share."""


class StatementParams(TargetParams, frozen=True, kw_only=True):
    """Parameters of the failpoints at database statements.

    Attributes:
        action: the database refuses the statement, its answer is lost, it is delayed, or its replica vanishes.
        statements: the names of the statements to hit. Until a replica has sent one of them, all are hit.
        hold_ms: how long a statement is delayed, or a session stays open. The default outlasts a TTL of 2 s.
        within_s: how long statements are hit. A schedule sets it to the fault's duration.
    """

    action: Action
    statements: tuple[str, ...] = ()
    hold_ms: Annotated[int, msgspec.Meta(ge=0, le=HOLD_MS_MAX)] = 2500
    within_s: Annotated[float, msgspec.Meta(ge=0)] = 3.0


def choose(random: Random, nodes: Sequence[str]) -> StatementParams:
    """Choose the action. All nodes are targets, because a background job may run on any one of them."""
    return StatementParams("all", tuple(nodes), action=random.choice(get_args(Action)))


class AtStatements:
    """A fault that hits statements throughout its injection. The heal waits for the last delays and open sessions."""

    def __init__(self, cluster: Cluster, params: StatementParams) -> None:
        self._cluster = cluster
        self._params = params
        self._relays = [service.queries for service in cluster.services.values()]
        self._clock = asyncio.get_running_loop().time
        self._open_session_s = info_of(cluster.system).open_session_s
        self._sessions_end_s = 0.0
        self._kills = Counter[str]()
        self._starting: set[str] = set()
        self._last_start_s = -math.inf
        self._restarted: set[str] = set()
        self._fallback: Fault | None = None

    async def inject(self) -> dict[str, Any]:
        """Hit statements for the planned time. Connections that no relay can parse get a simpler fault instead."""
        details = await log_sizes(self._cluster, self._params.nodes)
        effects = {Effect.LOSES_SERVICE}
        end_s = self._clock() + self._params.within_s

        report = await self._report()
        # Skip the sweep only if all traffic so far was unreadable.
        if report.seen or not report.has_unparsed:
            report = await self._sweep(report, end_s)
        if report.has_unparsed:
            kind, fallback = self._query_fault()
            self._fallback = fallback
            # Definite means that the fallback found no query to hit.
            with suppress(Definite):
                effects.update((await fallback.inject())["effects"])
                details["fallback"] = kind
                if report.seen:  # the sweep over the other connections has used up the planned time
                    await asyncio.sleep(self._params.within_s)

        hits = Counter(statement for _, statement in report.hits)
        if hits:
            details |= {"hits": dict(hits), "statements": sorted(hits)}
        elif "fallback" not in details:
            details |= {"hits": {}, "note": "no replica sent such a statement"}
        if self._restarted:
            effects.add(Effect.RESTARTS)
        return details | {"nodes": list(self._params.nodes), "seen": sorted(report.seen), "effects": sorted(effects)}

    async def verify(self) -> dict[str, Any]:
        """Return the evidence. The relay counts a refusal or a lost answer only when the database has answered."""
        evidence = await self._fallback.verify() if self._fallback else {}
        return evidence | {"hits": len((await self._report()).hits), "restarted": sorted(self._restarted)}

    async def heal(self) -> dict[str, Any]:
        """Stop hitting statements, wait until no session is held or left open, and restart the replicas that died."""

        async def find_mismatches() -> list[str]:
            held = (await self._report()).held
            return [f"{held} are left"] if held else []

        await self._arm(())
        await until(
            find_mismatches, "the relay still holds sessions", LOGS, looks_max=int(2 * HOLD_MS_MAX / 1000 / PAUSE_S)
        )
        await every((relay.release() for relay in self._relays), "could not release the statements")
        await asyncio.sleep(self._sessions_end_s - self._clock())

        evidence = await self._fallback.heal() if self._fallback else {}
        revived = await revive(self._cluster, self._params.nodes)
        # The fallback's heal may have restarted replicas too. If both have measured a log, the later size counts.
        revived["restarted"] = sorted({*revived["restarted"], *evidence.get("restarted", ())})
        revived["logs"] = evidence.get("logs", {}) | revived["logs"]
        return revived

    async def _sweep(self, report: StatementReport, end_s: float) -> StatementReport:
        """Hit statements until that time, and then only those that are still owed a hit."""
        wanted = self._selected(report)
        while True:
            await self._arm(wanted)
            await asyncio.sleep(POLL_S)
            report = await self._report()
            await self._supervise(report)

            # If replicas exit after each error, the frequent statements would leave no replica for the others.
            replicas_exit = bool(self._restarted) and self._params.action != "vanish"
            now_s = self._clock()
            wanted = self._owed(report) if replicas_exit or now_s >= end_s else self._selected(report)
            if now_s >= end_s + (OVERTIME_S if wanted else 0):
                break

        await self._arm(())
        report = await self._report()
        await self._supervise(report)
        return report

    def _selected(self, report: StatementReport) -> Sequence[str] | None:
        """Return the statements to hit; None for all. A fix often replaces the statement that its regression names.

        So if none of the named statements has been seen, all are hit. Otherwise a regression test would pass untested.
        """
        names = self._params.statements
        return None if report.seen.keys().isdisjoint(names) else names

    def _owed(self, report: StatementReport) -> list[str]:
        """Return the statements that this action has not hit in this run, and that are likely to come again."""
        wanted = self._selected(report) or report.seen
        since_restart_s = self._clock() - self._last_start_s  # while replicas restart, silence says nothing
        owed = []
        for name, seen in report.seen.items():
            is_expected = min(seen.idle_s, since_restart_s) < RECENT_S + seen.gap_s
            if name in wanted and is_expected and self._params.action not in seen.actions:
                owed.append(name)
        return owed

    async def _supervise(self, report: StatementReport) -> None:
        """Kill the replicas that have vanished, restart the dead ones, and note which of them serve again."""
        cluster = self._cluster
        if self._params.action == "vanish":
            names = {node.ip: name for name, node in cluster.nodes.items()}
            # Hits accumulate, so subtract those that have had their kill.
            if vanished := Counter(names[source] for source, _ in report.hits) - self._kills:
                await signal_servers(cluster.nodes, vanished, SIGKILL)
                await wait_states(cluster.nodes, vanished, {"dead"}, "the servers did not all die after SIGKILL")
                self._kills += vanished
                self._sessions_end_s = self._clock() + (self._open_session_s or 0)

        for name, state in (await states(cluster.nodes, self._params.nodes)).items():
            # A server that dies at its start may need what an open session holds, so it waits for the heal.
            if state == "dead" and name not in self._starting:
                await cluster.restart(name)
                self._starting.add(name)
                self._restarted.add(name)
            elif name in self._starting and not await cluster.why_silent(name):
                self._starting.remove(name)
        if self._starting:
            self._last_start_s = self._clock()

    async def _arm(self, statements: Sequence[str] | None) -> None:
        """Tell the relays which statements to hit: None for all, () for none. Starting replicas are spared."""
        params = self._params
        sources = [self._cluster.nodes[name].ip for name in params.nodes if name not in self._starting]
        leaves_open = self._open_session_s is not None
        hold_s = params.hold_ms / 1000
        arming = (relay.arm(params.action, sources, statements, hold_s, leaves_open) for relay in self._relays)
        await every(arming, "could not intercept the statements")

    async def _report(self) -> StatementReport:
        """Return the reports of all services as one."""
        reports = [await relay.statements() for relay in self._relays]
        return StatementReport(
            seen={name: seen for report in reports for name, seen in report.seen.items()},
            hits=[hit for report in reports for hit in report.hits],
            held=sum(report.held for report in reports),
            has_unparsed=any(report.has_unparsed for report in reports),
        )

    def _query_fault(self) -> tuple[str, Fault]:
        """Return the nearest fault that needs no parser, with its name."""
        params = self._params
        if params.action in ("refuse", "lose"):
            reset = QueryResetParams(params.target, params.nodes, params.otherwise, within_s=params.within_s)
            return "query-reset", QueryReset(self._cluster, reset)

        # One replica must go on, to overtake the others.
        pause = QueryPauseParams("majority", params.nodes[:-1] or params.nodes, within_s=params.within_s)
        return "query-pause", QueryPause(self._cluster, pause)


def _sentence(fault: FaultWindow) -> str:
    """Describe a fault for reports: `refuse at: DEL lock:?; GET lock:?`."""
    params = fault.params
    hits = params.get("hits")
    what = plain(params.get("action"))
    if hits and isinstance(hits, Mapping):
        what += " at: " + "; ".join(cut(str(name), max(40, _NAMES_CHARS // len(hits))) for name in hits)
    fallback = f"as {plain(params['fallback'])} where the protocol is unknown" if "fallback" in params else ""
    return sentences.joined(what, fallback, plain(params.get("note")))


FAMILY = Family(
    name="statement",
    summary="failpoints at each statement to PostgreSQL or Redis: refuse, lose, delay, vanish",
    params=StatementParams,
    choose=choose,
    build=AtStatements,
    effects=(Effect.RESTARTS, Effect.PAUSES, Effect.LOSES_SERVICE),
    holds=("servers",),
    cluster_wide=True,
    needs=HasServices,
    why_not_in_all="it puts a relay in front of the database for the whole run",
    uses=("queries",),
    spans_ms={"hold_ms": (0, HOLD_MS_MAX)},
    decides=("statements",),
    wording=Wording(_sentence),
)
