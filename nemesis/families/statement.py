"""Statement: failpoints at the statements that replicas send to PostgreSQL or Redis.

One fault has one action, and applies it to each distinct statement in turn, so a rare one is hit as surely as a
frequent one. The stored schedule lists the statements that were hit, and `shrink` removes those that do not matter.

A relay in front of each database parses the statements, and hits one by applying the action to it. A *sweep* is the
period in which the relays do so. The relays owe a statement a hit until this action has hit it once.

A replica that *vanishes* is killed while the relay keeps its database sessions open, as if its machine had lost power.
If the system declares `open_session_s`, the database must end such a session by itself within that time.

A NAT rule leads the nodes' connections to the relay. A statement is hit up to four times a second, but only once by
"vanish". The fault waits up to 8 s longer for statements that it still expects. For a refusal, the database gets an
invalid request. The relay counts a refusal or a lost answer when the database has answered, which verifies the fault.
The check `statements` names those that an action missed.

A statement's name keeps identifiers and the prefix of a key.
It has no values: `UPDATE tasks SET state = ? WHERE id = ? #e01c4ea4`, or `SET lock:? NX PX`. The digest
tells apart statements that differ in a constant word, but not in a number or a bound parameter. A script is named by
its SHA-1 and its first words, and a commit by the statement before it.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.api.capabilities import HasServices
from kingslayer.api.errors import Definite
from kingslayer.api.parts import SeenStatement, StatementReport
from kingslayer.api.protocols import Cluster, Fault
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.failed_starts import START, FailedStarts
from kingslayer.nemesis.families.query_pause import QueryPause, QueryPauseParams
from kingslayer.nemesis.families.query_reset import QueryReset, QueryResetParams
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.lease_requests import AtLease, lease_key
from kingslayer.nemesis.measure import LOGS, PAUSE_S, log_sizes, signal_servers, states, until, wait_states
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.statement_relays import Relays
from kingslayer.nemesis.targets import TargetParams
from kingslayer.platforms.signals import SIGKILL
from kingslayer.text.secrets import masked
from kingslayer.text.short_forms import cut, plain

Action = Literal["refuse", "lose", "delay", "vanish", "conflict", "silence", "start"]
_DRAWN: Final[Sequence[Action]] = ("refuse", "lose", "delay", "vanish")
"""The actions of a random plan. A later fault would repair what the others leave, or they fit only some systems."""

POLL_S: Final = 0.1
HOLD_MS_MAX: Final = 20_000
OVERTIME_S: Final = 8.0
"""How much longer than planned a fault waits for statements that its action has never hit, such as a reaper's."""
RECENT_S: Final = 3.0
"""A statement is no longer expected once it has been absent for this long, plus its longest absence before."""
HANDLER_VISITS: Final = 3
HANDLER_RECENT_S: Final = 1.0
"""A statement that keeps coming right after hits belongs to an error handler, so it ends together with those hits."""
_NAMES_CHARS: Final = 250
"""The room for the statements' names in a report, which they share."""


class StatementParams(TargetParams, frozen=True, kw_only=True):
    """The statements that the nodes send to PostgreSQL or Redis become failpoints, including those of background jobs.

    A relay on the service's machine learns the distinct statements. One fault applies its `action` to each, so a rare
    statement is hit as surely as a frequent one. Each node gets one hit at a time: the statements that follow pass, so
    an ignored error shows. An anomaly names the statement, the action and the operation that are its likeliest cause.
    That is a guess, and changes no verdict.

    - The database sees its own address as the client's, and logs each refusal as an error about
      `kingslayer_refuses_this`.
    - Open database sessions end with the fault. With `open_session_s`, the one that was hit stays open, and the heal
      waits that long. If it blocks others, the database must end it, by a timeout or by TCP keepalives.
    - The relay answers the TCP keepalives of both sides. If your service relies on them, do not combine this fault with
      `service-cut` or with a failover of the store. The suite plays neither combination.
    - Commands such as BEGIN, ROLLBACK, AUTH and SUBSCRIBE are not hit, nor are the statements of other shared services.
    - TLS, other protocols, and statements after the first 200 pass unchanged. They get `query-reset` or `query-pause`
      instead, and the results page says so.
    """

    action: Action
    """What happens to a statement. Random schedules choose among the first four.

    - `refuse`: the database rejects it, and aborts its transaction. PostgreSQL reports a cancelled query (57014), and
      at a commit it ends the session (57P01). Redis answers BUSY.
    - `lose`: the database executes it. The node gets a TCP reset in place of the answer.
    - `delay`: it waits for `hold_ms` while others overtake it. If many wait already, further hits wait for 0.2 s.
    - `vanish`: the server is killed as it sends it, and starts again. Its sessions stay open and silent for `hold_ms`.
    - `conflict`: PostgreSQL reports a serialization failure (40001) or a deadlock (40P01). The former needs a server
      that names its isolation level, as with `PGOPTIONS="-c default_transaction_isolation=serializable"`. If no
      statement can get either, the action is `refuse`.
    - `silence`: the database executes it, and the node hears nothing more on that connection for `hold_ms`. With
      `silent_session_s` it never does, and the heal waits that long.
    - `start`: the servers restart until each of their first connections and statements has failed once, also SUBSCRIBE,
      PING and SCRIPT LOAD. A server may exit, but may not stay up without doing its work.
    """
    statements: tuple[str, ...] = ()
    """The names of the statements to hit.

    Until a node has sent one of them, all are hit. A stored schedule lists those that were hit.
    """
    updates: bool = False
    """Whether only SQL's `UPDATE` and `DELETE` are hit, if the nodes send any. They often rely on an earlier read.

    If some come before their transaction has locked a row, only those are hit.
    """
    hold_ms: Annotated[int, msgspec.Meta(ge=0, le=HOLD_MS_MAX)] = 2500
    """How long a statement is delayed, or a session stays open. The default outlasts a TTL of 2 s."""
    within_s: Annotated[float, msgspec.Meta(ge=0)] = 3.0
    """How long statements are hit. A schedule sets it to the fault's duration."""
    once: bool = False
    """Whether each target gets one hit, and is then left alone.

    A statement that this action has never hit is preferred.
    """
    lease: bool = False
    """Whether only the requests that name the `key` of [`[lease]`](description.md#lease) are hit: each one until the
    heal, or one with `once`. A `delay` then hangs.

    The key is looked for in the SQL and its bound values, also behind EXECUTE, and in a Redis command and its script.
    A number also matches an integer that a driver binds in binary form, such as the id of an advisory lock. Write a
    pair of ids as `"7, 42"`.

    If the key names a table or a key of Redis, a request that changes only other tables or keys is the leader's work,
    and passes. If the fault still hits requests about unrelated tables or keys, it may have stopped the work, too.
    `renewal-fails` is then UNKNOWN, and lists those requests.
    """


def choose(random: Random, nodes: Sequence[str]) -> StatementParams:
    """Choose the action. All nodes are targets, because a background job may run on any one of them."""
    return StatementParams("all", tuple(nodes), action=random.choice(_DRAWN))


def build(cluster: Cluster, params: StatementParams) -> Fault:
    """Return the fault for these parameters."""
    if params.lease and not params.once:
        return AtLease(cluster, params.nodes, params.action, params.within_s)
    return AtStatements(cluster, params)


async def check_servers(cluster: Cluster, planned: Sequence[StatementParams]) -> None:
    """Raise ImpossibleFault if a fault aims at a lease in a way that cannot work."""
    for params in planned:
        if params.lease:
            lease_key(cluster, params.action)


def racing_updates(seen: Mapping[str, SeenStatement]) -> tuple[str, ...]:
    """Return the updates that other nodes can overtake, or all of them if each comes under a lock.

    A delay under a lock only makes the other nodes wait, and so closes the window that another delay has opened.
    """
    updates = tuple(name for name in seen if name.upper().startswith(("UPDATE ", "DELETE ")))
    return tuple(name for name in updates if not seen[name].is_always_under_lock) or updates


class AtStatements:
    """A fault that hits statements throughout its injection. The heal waits for the last delays and open sessions."""

    def __init__(self, cluster: Cluster, params: StatementParams) -> None:
        self._cluster = cluster
        self._params = params
        self._action = params.action
        self._clock = asyncio.get_running_loop().time
        info = info_of(cluster.system)
        self._session_limit_s = info.silent_session_s if params.action == "silence" else info.open_session_s
        self._relays = Relays(
            cluster,
            params.hold_ms / 1000,
            leaves_open=self._session_limit_s is not None,
            once=params.once,
            naming=lease_key(cluster, params.action) if params.lease else "",
        )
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

        report = await self._relays.report()
        if self._action == "conflict" and not any(seen.can_conflict for seen in report.seen.values()):
            self._action = "refuse"

        if self._action == START:
            await asyncio.sleep(self._params.within_s)  # to learn the statements of the background jobs
            starts = FailedStarts(self._cluster, self._relays, self._params.nodes)
            await starts.play(self._params.statements or None)
            self._restarted.update(self._params.nodes)
            details["is_complete"] = starts.is_complete
            report = await self._relays.report()
        elif report.seen or not report.has_unparsed:  # skip the sweep only if all traffic so far was unreadable
            report = await (self._hit_once if self._params.once else self._sweep)(report, end_s)

        # A request that names the lease is hit however many statements there are. One such hit is all that is wanted.
        has_missed_some = report.has_unparsed or report.is_full
        if self._params.lease:
            has_missed_some = report.has_unparsed and not report.hits
        if has_missed_some and self._action != START:
            kind, fallback = self._query_fault()
            self._fallback = fallback
            # Definite means that the fallback found no query to hit.
            with suppress(Definite):
                effects.update((await fallback.inject())["effects"])
                details["fallback"] = kind
                if report.seen:  # the sweep over the other connections has used up the planned time
                    await asyncio.sleep(self._params.within_s)

        # Report which statements were seen and which were hit.
        titles = {name: seen.title for name, seen in report.seen.items()}
        hits = Counter(titles.get(statement, statement) for _, statement in report.hits)
        if hits:
            details |= {"hits": dict(hits), "statements": sorted({masked(statement) for _, statement in report.hits})}
        elif "fallback" not in details:
            details |= {"hits": {}, "note": "no replica sent such a statement"}
        if self._restarted:
            effects.add(Effect.RESTARTS)
        seen = hits if self._action == START else [titles[name] for name in self._fitting(report)]
        return details | {
            "action": self._action,
            "nodes": list(self._params.nodes),
            "seen": sorted(seen),
            "effects": sorted(effects),
        }

    async def verify(self) -> dict[str, Any]:
        """Return the evidence. The relay counts a refusal or a lost answer only when the database has answered."""
        evidence = await self._fallback.verify() if self._fallback else {}
        return evidence | {"hits": len((await self._relays.report()).hits), "restarted": sorted(self._restarted)}

    async def heal(self) -> dict[str, Any]:
        """Stop hitting statements, wait until no session is held or left open, and restart the replicas that died."""

        async def find_mismatches() -> list[str]:
            held = (await self._relays.report()).held
            return [f"{held} are left"] if held else []

        await self._arm(())
        await until(
            find_mismatches, "the relay still holds sessions", LOGS, polls_max=int(2 * HOLD_MS_MAX / 1000 / PAUSE_S)
        )
        await self._relays.release()
        # Give the sessions that were left open the time in which the system promises to end them.
        await asyncio.sleep(self._sessions_end_s - self._clock())

        evidence = await self._fallback.heal() if self._fallback else {}
        revived = await revive(self._cluster, self._params.nodes)
        # The fallback's heal may have restarted replicas too. If both have measured a log, the later size counts.
        revived["restarted"] = sorted({*revived["restarted"], *evidence.get("restarted", ())})
        revived["logs"] = evidence.get("logs", {}) | revived["logs"]
        return revived

    async def _sweep(self, report: StatementReport, end_s: float) -> StatementReport:
        """Hit statements until `end_s`. Then wait up to OVERTIME_S for those that this action has not hit yet."""
        wanted = self._selected(report)
        while True:
            await self._arm(wanted)
            await asyncio.sleep(POLL_S)
            report = await self._relays.report()
            await self._supervise(report)

            # If replicas exit after each error, the frequent statements would leave no replica for the others.
            replicas_exit = bool(self._restarted) and self._action != "vanish"
            now_s = self._clock()
            wanted = self._owed(report) if replicas_exit or now_s >= end_s else self._selected(report)
            if now_s >= end_s + (OVERTIME_S if wanted else 0):
                break

        await self._arm(())
        report = await self._relays.report()
        await self._supervise(report)
        if self._action == "silence":
            self._sessions_end_s = self._clock() + (self._session_limit_s or 0)
        return report

    async def _hit_once(self, report: StatementReport, end_s: float) -> StatementReport:
        """Hit one statement of each target. The clients rest meanwhile, so that it is one of a background job."""
        sources = {self._cluster.nodes[name].ip for name in self._params.nodes}
        any_statement_s = end_s - self._params.within_s / 2
        self._cluster.traffic.stops.add(FAMILY.name)
        try:
            await asyncio.sleep(POLL_S)
            while self._clock() < end_s and sources != {source for source, _ in report.hits}:
                must_guess = not self._params.lease and self._clock() < any_statement_s
                preferred = self._likeliest(report, sources) if must_guess else None
                await self._arm(self._selected(report) or preferred or None)
                await asyncio.sleep(POLL_S)
                report = await self._relays.report()
        finally:
            self._cluster.traffic.stops.discard(FAMILY.name)

        await self._arm(())
        report = await self._relays.report()
        await self._supervise(report)
        return report

    def _likeliest(self, report: StatementReport, sources: Collection[str]) -> list[str]:
        """Guess which statements are about the lease, for a description that does not say it.

        Only standbys campaign, and only the leader renews. So the other nodes have not sent such a statement lately.
        """
        of_role = []
        for name, seen in report.seen.items():
            senders = {source for source, idle_s in seen.idle_s_of.items() if idle_s < RECENT_S}
            if senders and senders <= set(sources):
                of_role.append(name)

        never_hit = [name for name in of_role or report.seen if self._action not in report.seen[name].actions]
        return never_hit or of_role

    def _fitting(self, report: StatementReport) -> list[str]:
        """Return the statements that the action can hit."""
        return [name for name, seen in report.seen.items() if seen.can_conflict or self._action != "conflict"]

    def _selected(self, report: StatementReport) -> Sequence[str] | None:
        """Return the statements to hit; None for all.

        If none of the named statements has been seen, all are hit: a fix often replaces the statement that its
        regression test names, and that test would otherwise pass without a fault.
        """
        names = self._params.statements
        if self._params.updates and not names:
            names = racing_updates(report.seen)
        return None if report.seen.keys().isdisjoint(names) else names

    def _owed(self, report: StatementReport) -> list[str]:
        """Return the statements that this action has not hit in this run, and that are likely to come again."""
        wanted = self._selected(report) or report.seen
        # A restarting replica sends nothing, so a statement's absence counts only from the last restart.
        since_restart_s = self._clock() - self._last_start_s
        owed = []
        for name in self._fitting(report):
            seen = report.seen[name]
            # For each hit that is still owed, how long ago the statement was last seen.
            unhit_idle_s = [] if self._action in seen.actions else [seen.idle_s]
            if self._action == "silence":  # it hits each statement on each replica
                unhit_idle_s = [
                    seconds for source, seconds in seen.idle_s_of.items() if (source, name) not in report.hits
                ]

            is_of_error_handler = seen.spared >= HANDLER_VISITS
            patience_s = HANDLER_RECENT_S if is_of_error_handler else RECENT_S + seen.gap_s
            is_expected = unhit_idle_s and min(*unhit_idle_s, since_restart_s) < patience_s
            if name in wanted and is_expected:
                owed.append(name)
        return owed

    async def _supervise(self, report: StatementReport) -> None:
        """Kill the replicas that have vanished, restart the dead ones, and note which of them serve again."""
        cluster = self._cluster
        if self._action == "vanish":
            names = {node.ip: name for name, node in cluster.nodes.items()}
            # Hits accumulate, so subtract those that have had their kill.
            if vanished := Counter(names[source] for source, _ in report.hits) - self._kills:
                await signal_servers(cluster.nodes, vanished, SIGKILL)
                await wait_states(cluster.nodes, vanished, {"dead"}, "the servers did not all die after SIGKILL")
                self._kills += vanished
                self._sessions_end_s = self._clock() + (self._session_limit_s or 0)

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
        serving = [name for name in self._params.nodes if name not in self._starting]
        await self._relays.arm(self._action, serving, statements)

    def _query_fault(self) -> tuple[str, Fault]:
        """Return the name and an instance of the most similar fault that works without parsing the statements."""
        params = self._params
        if self._action not in ("delay", "vanish"):
            reset = QueryResetParams(params.target, params.nodes, params.otherwise, within_s=params.within_s)
            if params.once:
                reset = replace(reset, share=1.0, once=True, lost="queries" if self._action == "refuse" else "answers")
            return "query-reset", QueryReset(self._cluster, reset)

        # Leave the last replica running, so that it can overtake the paused ones.
        pause = QueryPauseParams("majority", params.nodes[:-1] or params.nodes, within_s=params.within_s)
        return "query-pause", QueryPause(self._cluster, pause)


def _sentence(fault: FaultWindow) -> str:
    """Describe a fault for reports: `refuse at these statements: DEL lock:?; GET lock:?`."""
    params = fault.params
    hits = params.get("hits")
    what = plain(params.get("action"))
    if params.get("lease") and "fallback" not in params:
        what += " the lease's requests"
    if hits and isinstance(hits, Mapping):
        chars_each = max(40, _NAMES_CHARS // len(hits))
        what += " at these statements: " + "; ".join(cut(str(name), chars_each) for name in hits)
    fallback = f"as {plain(params['fallback'])} where the protocol is unknown" if "fallback" in params else ""
    return sentences.joined(what, fallback, plain(params.get("note")))


FAMILY = Family(
    name="statement",
    summary="failpoints at each statement to PostgreSQL or Redis: refuse, lose, delay, vanish",
    params=StatementParams,
    choose=choose,
    build=build,
    check_servers=check_servers,
    effects=(Effect.RESTARTS, Effect.PAUSES, Effect.LOSES_SERVICE),
    resources=("servers",),
    cluster_wide=True,
    needs=HasServices,
    why_not_in_all="it puts a relay in front of the database for the whole run",
    uses=("queries",),
    spans_ms={"hold_ms": (0, HOLD_MS_MAX)},
    decides=("statements",),
    wording=Wording(_sentence),
)
