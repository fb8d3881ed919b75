"""The workload `election`: candidates campaign and lead for a while, and observers ask and watch who leads.

holding.py scripts what the winner of a campaign does.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

from kingslayer.api.errors import ContractError
from kingslayer.api.facet_values import UNNUMBERED, Leadership
from kingslayer.api.facets import Election
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.elections.checker import Candidate, Elections
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import FacetRule, JudgedAnswer
from kingslayer.checkers.leases.holds import ELECTIONS
from kingslayer.generator import Generator, Script, calls, limit, on_keys, repeat, retry, sleep, then, until_ok
from kingslayer.history.history import History
from kingslayer.history.leaders import CAMPAIGN, of_clients
from kingslayer.history.op import Call
from kingslayer.primitives.election import ELECTION_EXPIRY
from kingslayer.workloads.holds.holding import FEW_CLIENTS, HoldingClient, HoldingWorkload, OwnGrant
from kingslayer.workloads.padding import padded
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import STUCK_S, key_names, require

WATCH_SHARE: Final = 0.25
"""How long a watch lasts, as a fraction of the TTL, or of the default TTL if leaderships are long-lived."""

STUCK_TTLS: Final = 5.0
"""After the last heal, an election is stuck if nobody wins it for this many TTLs."""

QUICK_TRIES: Final = 3
PAUSE_MIN_S: Final = 3.0
"""The minimum pause between final attempts to win an election, once QUICK_TRIES attempts have failed.

It lets an old leadership expire, even if the server has rounded its TTL up.
"""

OBSERVERS: Final = 0.5
"""The probability that a process observes an election instead of campaigning."""

EXPIRY_PAUSE_TTLS: Final = 1.5
"""The pause after a failed final campaign. It may have won unnoticed, and that leadership must expire first."""


def _named_leaders(history: History) -> Iterator[JudgedAnswer]:
    """Yield each response that names a leader, and whether that leader was ever a candidate."""
    candidates = {history.value(operation.invocation, Candidate).id for operation in history.operations((CAMPAIGN,))}
    for observation in of_clients(history):
        # A winner's own answer is already checked in `ElectionClient._campaign`.
        if not observation.itself:
            yield JudgedAnswer(f"election.{observation.how}", observation.leader in candidates, observation.leader)


LEADERS: Final = FacetRule("the id of a leader is the candidate that was given to `campaign`", _named_leaders)
"""Catches a client that returns something else as the leader's id. That mistake would look like a bug of the server."""


class ElectionClient(HoldingClient):
    """The client of the election workload: performs campaign, renew, resign, leader, watch, freeze and write."""

    _facet: Election

    async def invoke(self, call: Call) -> Any:
        """Perform one call, and return its value for the history."""
        if call.f == "campaign":
            return await self._campaign(call.key, call.value["id"], call.value["ttl_s"])
        if call.f == "leader":
            leadership = await self._facet.leader(call.key)
            return None if leadership is None else self._identity(leadership, "leader")
        if call.f == "watch":
            return await self._watch(call.key, call.value["for_s"])
        return await super().invoke(call)

    async def ask(self, call: Call, hold: OwnGrant) -> bool:
        """Renew or resign a leadership, and return whether it was still valid."""
        if call.f == "renew":
            return await self._facet.renew(call.key, hold.grant)
        if call.f == "resign":
            return await self._facet.resign(call.key, hold.grant)
        raise ContractError(f"the election client does not support the operation {call.f!r}")

    async def _campaign(self, election: str, candidate: str, ttl_s: float) -> Any:
        """Campaign until elected, remember the leadership, and return its value for the history."""
        # A client that still leads must not campaign again, because the service could rightly elect it again.
        self.require_free(election)
        asked_s = now_s()
        won = await self._facet.campaign(padded(election, "key"), candidate, ttl_s)
        require(
            won.id == candidate, "election.campaign", won, f"the returned id must be that of the candidate, {candidate}"
        )
        identity = self._identity(won, "campaign")
        # The server's timer starts after `asked_s`, so the client never overestimates how long it leads.
        return self.note(election, OwnGrant(won, identity["term"], identity, ttl_s, asked_s + ttl_s))

    def _identity(self, leadership: Leadership, method: str) -> dict[str, Any]:
        """Return a leadership's id and term for the history. `method` returned it, and is blamed for a missing term."""
        has_terms = "terms" in self._features
        rule = 'return the term; if the service has none, state without = ["terms"]'
        require(not has_terms or leadership.term != UNNUMBERED, f"election.{method}", leadership, rule)
        return {"id": leadership.id, "term": leadership.term if has_terms else None}

    async def _watch(self, election: str, for_s: float) -> Any:
        """Watch an election for `for_s` seconds, and return its events with their times since the watch began."""
        begin_s = now_s()
        records = []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(for_s):  # this cancels the stream while it waits, which ends it
                async for event in self._facet.watch(election):
                    record: dict[str, Any] = {"ns": int((now_s() - begin_s) * 1e9), "kind": event.kind}
                    if event.leadership is not None:
                        record |= self._identity(event.leadership, "watch")
                    records.append(record)
        return records


class ElectionWorkload(HoldingWorkload):
    """Clients observe a few independent elections, or run for leader in them.

    A leader behaves like the holder of a lock, and uses its term as the fencing token.
    """

    name = "election"
    summary = "candidates campaign and observers watch; one candidate leads at a time, in terms that grow"
    facets: Sequence[str] = ("election",)
    hold_fs = ELECTIONS
    usual_ttl_s = 2.0
    renewal = "renew"
    end = "resign"

    def __init__(self, options: Mapping[str, Any]) -> None:
        super().__init__(options)
        self._keys = key_names(options, "e")
        self._numbers = itertools.count(1)
        self.traits = self._traits(("campaign",), "leadership", self._keys)
        # Pauses are multiples of this time. A very long time to live would leave the clients idle.
        self._pace_s = self.usual_ttl_s if self._is_long_lived else self.ttl_s
        self._make_scripts(
            self._keys, lambda _, key, ttl_s: self._campaign(key, ttl_s), take=CAMPAIGN, wait=CAMPAIGN, look="leader"
        )

    def client(self, facet: Election) -> Client:
        """Return a client that performs this workload's operations through the system's election client.

        All clients share `guarded`, the simulated resource to which leaders write. `_tracked` replaces a long-lived
        election by a fresh one when its leader is lost, because nobody could win it again.
        """
        return self._tracked(ElectionClient(facet, self.guarded, self.features))

    def change(self) -> Generator:
        """Return the proof that the healed cluster accepts changes: a candidate wins, renews and resigns."""
        return self._last_hold(self._keys, self._campaign, max(EXPIRY_PAUSE_TTLS * self._pace_s, PAUSE_MIN_S))

    def final(self) -> Generator:
        """Return the final operations: win each election once more, and then query its leader.

        Retries pause, so that leaderships from interrupted campaigns can expire.
        """
        campaign = limit(1, calls(lambda _: self._campaign()))
        pause_s = EXPIRY_PAUSE_TTLS * self._pace_s
        quick_tries = limit(QUICK_TRIES, repeat(then(campaign, sleep(pause_s))))
        slow_tries = repeat(then(sleep(max(pause_s, PAUSE_MIN_S)), campaign))
        tries = until_ok(then(quick_tries, slow_tries))
        plan = then(tries, retry(Call("leader"))) if "leader" in self.features else tries

        # One client works on each election, so that no rival gets in its way. `_final_keys` replaces a long-lived
        # election that may still have a leader by a fresh one. A service with only one election (`has_one`) has no
        # fresh one, so it is then left out.
        return on_keys(lambda: self._final_keys(self._keys, has_one=len(self._keys) == 1), 1, lambda _: plan)

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for election safety, and for liveness: each election can be won after the last heal."""
        bound_s = max(STUCK_S, STUCK_TTLS * self._pace_s)
        # `expiry` is the promise to blame if one election is stuck while others work. The `rare` operations must work
        # after the heal too, but the first fault does not wait for them.
        expiry = None if self._is_long_lived else ELECTION_EXPIRY
        live = Liveness(self._supported("campaign", "leader"), bound_s, rare=(self.renewal, self.end), expiry=expiry)
        elections = Elections(self.features)
        # `_hold_checkers` adds those that locks have too: they count the evidence, and judge the scripted cases.
        return (LEADERS, elections, live, *self._hold_checkers([elections.findings]))

    def process(self, random: Random) -> Script:
        """Yield one client's operations forever: observe an election, or campaign and act as its leader."""
        for turn in itertools.count():
            key = self._choose_key(random, self._keys)
            # A few clients might never meet in a short run, so they all begin with a campaign.
            must_contend = turn == 0 and self._clients <= FEW_CLIENTS
            if random.random() < OBSERVERS and not must_contend:
                yield from self._observe(random, key)
            elif (yield self._campaign(key)) == "ok":
                yield from self.use(random, key, self.ttl_s)
            yield random.uniform(0, 0.1) * self._pace_s

    def _campaign(self, key: str | None = None, ttl_s: float | None = None) -> Call:
        """Return a campaign under a new id, so that each observed leader can be traced to one campaign."""
        return Call("campaign", key, {"id": f"c{next(self._numbers)}", "ttl_s": ttl_s or self.ttl_s})

    def _observe(self, random: Random, key: str) -> Script:
        """Yield a few leader queries for an election, followed by a short watch.

        The queries are spread over a fraction of a TTL, so they fall at different moments of a leadership. The exact
        numbers are a choice: more observing leaves a client less time to campaign.
        """
        queries = random.randint(1, 6) if "leader" in self.features else 0
        for _ in range(queries):
            yield Call("leader", key)
            yield random.uniform(0, 0.1) * self._pace_s
        for_s = round(WATCH_SHARE * self._pace_s, 3)
        if "watch" in self.features:
            yield Call("watch", key, {"for_s": for_s}, lasts_s=for_s)
        else:
            yield for_s  # a pause of the same length
