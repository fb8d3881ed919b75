"""Plays races, reused keys and a crowd on locks, leaderships and leases.

The races follow from the specification of a hold: each pair of its requests, in each of its standings.

- A *hold* is one grant of a key. Its *standing* is valid, expired, taken by another client, or free after a release.
- A *twin* is a second client that sends a request about the holder's grant. A *rival* asks for the key itself.
- A *crowd* is hundreds of holds that expire together. It finds reapers that stop after one batch.

The scripts are those of stage.py: a yielded `Request` evaluates to its outcome ("ok", "fail", or "info" for unknown),
or to None if it was not sent, as when an error has replaced the client that had the grant. `f` is the name of an
operation. AGAIN marks a call about a grant that its client has ended.

The base class in life_cycles.py supplies these:

- `_calls`: the service's operations. `renewal` and `end` are empty if it lacks them, and `looks` ask who has a key.
  `is_contended` is false for plain leases, which no rival can ask for. `blocks` means that a request for a held key
  waits.
- `_is_named`: each request says which grant it is about, so it can still be sent after a release.
- `return_s`: the measured time until an abandoned key is granted again; infinite until that has happened. `patience_s`
  is the longest wait for it.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from kingslayer.checkers.life_cycles import Cycle, State
from kingslayer.checkers.locks.specification import TAKE, Standing
from kingslayer.checkers.races import CROWD, RACE, REUSE, TWIN_OF
from kingslayer.history.op import AGAIN, FORMER, Call
from kingslayer.workloads.life_cycles import CONTENDED_TTLS, DECIDING_S, EXPIRED_TTLS, EXPIRING_TTLS, Calls, HoldCycles
from kingslayer.workloads.stage import (
    CROWD_FAILURES_MAX,
    CROWD_SIZE,
    RACES,
    RACING_S,
    Actor,
    Play,
    Played,
    Request,
    Script,
    Until,
    together,
)

ROUNDS: Final = 30
"""Each race of valid holds is played twice in each round. Sixty tries find a race that hits one in 20 with 95 %."""
SLOW_ROUNDS: Final = 2
"""The rounds of the races that wait for an expiry, and of those whose holder has gone."""
SAMPLE: Final = 10
"""The number of keys in a crowd that a rival asks for while they are held."""


class Pair(NamedTuple):
    """The operations that the first holder and a second client send at the same moment."""

    first_f: str
    second_f: str


class HoldRaces(HoldCycles):
    """The races, reused keys and crowds of locks, leaderships or leases.

    Args:
        is_portable: any client can send a request about a grant, so a twin can race with the holder.
    """

    def __init__(
        self, cycles: Sequence[Cycle], calls: Calls, ttl_s: float, delay_s: float, *, is_portable: bool
    ) -> None:
        super().__init__(cycles, calls, ttl_s, delay_s, RACES)
        # The roles are the holder, the second client and a rival. They use one node and several nodes in turn.
        self._roles = 3
        self._alternates_nodes = True
        self._is_portable = is_portable
        # One client can keep several holds apart only if its requests identify them. It can then act in several scripts
        # at once, unless a blocking request in one script would hold up the others.
        self._holds_many = is_portable or self._is_named
        self._is_shared = self._holds_many and not calls.blocks
        self._fs = [f for state, f in cycles if state is State.HELD]
        self._numbers = itertools.count(1)
        self._next_wait_s = 0.0

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return the quick races, those that wait for an expiry, and the crowd, which may use up a service's limits."""
        quick: list[Script] = []
        slow: list[Script] = []
        if self._is_named and self._calls.is_contended:
            slow += [partial(self._reuse, f) for f in self._fs]
        for round_number in range(ROUNDS):
            # Clients that have one hold at a time need several times to live for the first round.
            races = partial(self._races, within_s=RACING_S if round_number else 2 * RACING_S + 3 * self.ttl_s)
            quick += races(Standing.VALID)
            if self._calls.is_contended:
                # Twice: through one node, and through several.
                quick += [self._race_for_new_key] * 2
            if round_number < SLOW_ROUNDS and self._calls.end:
                quick += races(Standing.FREE)
            if round_number < SLOW_ROUNDS and self.expires:
                slow += races(Standing.TAKEN) + races(Standing.EXPIRED)
        return [quick, slow, [self._crowd] if self._holds_many else []]

    def _races(self, standing: Standing, within_s: float) -> list[Script]:
        """Return each pair of requests twice, because the stage alternates between one node and several."""
        return [partial(self._race, standing, pair, within_s) for pair in self._pairs(standing) for _ in range(2)]

    def _pairs(self, standing: Standing) -> list[Pair]:
        """Return what the first holder and another client send. Requests that only ask need no race with each other."""
        is_contended = self._calls.is_contended
        # After a release, a client can refer to its grant only if requests name their grant.
        fs = self._fs if standing is not Standing.FREE or self._is_named else []
        pairs: list[Pair] = []
        # The second client needs a grant: its own as the successor, or else that of the holder, as a twin.
        can_race_holder = is_contended if standing is Standing.TAKEN else self._is_portable
        if can_race_holder:
            changes = {self._calls.renewal, self._calls.end}
            pairs += [Pair(*pair) for pair in itertools.product(fs, fs) if changes.intersection(pair)]
        if is_contended and not pairs:  # otherwise a rival asks for the key in each of those races
            pairs += [Pair(f, TAKE) for f in fs]
        if is_contended and standing in (Standing.FREE, Standing.EXPIRED):
            pairs.append(Pair(TAKE, TAKE))
        return pairs

    def _race(
        self, standing: Standing, pair: Pair, within_s: float, holder: Actor, second: Actor, rival: Actor
    ) -> Play[Played]:
        """Bring a hold into a standing, and send two requests at once. A rival asks for the key at the same moment."""
        # A slow service gets fewer races instead of a longer run.
        if self.now_s > self.phase_began_s + within_s:
            return Played.DONE
        key = f"{RACE}{next(self._numbers)}"
        asked_s = self.now_s
        if not (yield from self._take(holder, key)):
            return Played.TRY_AGAIN
        if not (yield from self._reach(standing, key, asked_s, holder, second)):
            return Played.DONE

        # Build the two requests, and work out the `owner`: who may be left with a grant to give back after the race.
        requests = self._requests_about_grants(standing, pair, key, holder, second)
        if standing is Standing.TAKEN:
            owner = None if pair.second_f == self._calls.end else second
        elif standing is Standing.FREE or pair.first_f == self._calls.end:
            owner = None
        else:
            owner = holder

        # A blocking request for a key that stays held would only time out.
        stays_held = standing in (Standing.VALID, Standing.TAKEN) and owner is not None
        would_block = self._calls.blocks and stays_held
        takers = []
        if self._calls.is_contended and not would_block:
            takers = [second, rival] if pair.second_f == TAKE else [rival]
        yield from self._compete(key, requests, takers, owner)
        return Played.DONE

    def _requests_about_grants(
        self, standing: Standing, pair: Pair, key: str, holder: Actor, second: Actor
    ) -> list[Request]:
        """Return the renewals, checks and releases of a pair. `_compete` adds the requests for the key."""
        requests = []
        if pair.first_f != TAKE:
            mark: dict[str, Any] | None = AGAIN if standing is Standing.FREE else None
            requests.append(Request(holder, Call(pair.first_f, key, mark), needs_grant=True))
        if pair.second_f == TAKE:
            return requests

        if standing is Standing.TAKEN:  # the second client is the successor, and has a grant of its own
            requests.append(Request(second, Call(pair.second_f, key), needs_grant=True))
        else:
            mark = {TWIN_OF: holder.process} if self._calls.is_contended else None  # a lease belongs to no client
            requests.append(Request(second, Call(pair.second_f, key, mark)))
        return requests

    def _race_for_new_key(self, *takers: Actor) -> Play[Played]:
        """Let several clients ask at once for a key that the service has never seen. Only one may get it."""
        if self.now_s <= self.phase_began_s + RACING_S:
            yield from self._compete(f"{RACE}{next(self._numbers)}", [], takers, None)
        return Played.DONE

    def _reach(self, standing: Standing, key: str, asked_s: float, holder: Actor, successor: Actor) -> Play[bool]:
        """Let a fresh hold reach a standing, and return whether it did.

        A successor begins to ask just before the expiry, so that a grant that comes too early shows.
        """
        if standing is Standing.FREE:
            return (yield Request(holder, Call(self._calls.end, key), needs_grant=True)) == "ok"
        if standing is Standing.TAKEN:
            yield Until(asked_s + CONTENDED_TTLS * self.ttl_s)
            current = yield from self._await_grant(successor, key)
            self.note_return(asked_s)
            return current is not None
        if standing is Standing.EXPIRED:
            granted_s = self.now_s
            yield Until(granted_s + EXPIRED_TTLS * self.ttl_s)
            if self.return_s < math.inf:  # the races of taken keys have measured when the service frees one
                yield Until(granted_s + min(self.return_s, self.patience_s))
        return True

    def _compete(
        self, key: str, requests: Sequence[Request], takers: Sequence[Actor], owner: Actor | None
    ) -> Play[None]:
        """Send some requests while others ask for the key. Then see who has it, and let each holder give it back.

        `owner` is the client that has a grant from before the race, if any. A request without an actor goes to any
        outsider. It is dropped after a third of a TTL, so that the holders can still act before their grants expire.
        """
        calls = self._calls
        takes = [Request(taker, calls.take(key)[0]) for taker in takers]
        holders = [owner] if owner else []
        if takers and requests and not calls.blocks:
            # A wrong release does harm only if a rival gets the key between its check and its change.
            takes[-1] = takes[-1]._replace(retries_if_refused=True)
        outcomes = yield from together([*requests, *takes])
        holders += [taker for taker, outcome in zip(takers, outcomes[len(requests) :], strict=True) if outcome == "ok"]

        if takers and not holders:
            if winner := (yield from self._take_free_key(takers[-1], key)):
                holders = [winner]
        elif holders and calls.is_contended and not calls.blocks:
            # If the race has wrongly freed the key, this outsider gets a double grant.
            yield Request(None, calls.take(key)[0], before_s=self.now_s + self.ttl_s / 3)

        for f in calls.looks:
            yield Request(None, Call(f, key), before_s=self.now_s + self.ttl_s / 3)
        for holder in holders:
            # If the service has no release, a renewal at least shows whether it knows this holder.
            if f := calls.end or calls.renewal:
                yield Request(holder, Call(f, key), needs_grant=True)

    def _take_free_key(self, taker: Actor, key: str) -> Play[Actor | None]:
        """Ask for a key that should be free after a race. Return the actor if it got the key."""
        if not self._calls.blocks:
            outcome = yield Request(taker, self._calls.take(key)[0])
            if outcome == "ok":
                return taker
        if not self.expires or self.now_s <= self._next_wait_s:
            return None

        # The key was refused, or the service has only a blocking request. A correct service may keep a free key back
        # for a while, but a renewal that has revived the hold blocks it for longer. So only a long wait decides.
        # That wait keeps the actors from other races, so few races get one.
        self._next_wait_s = self.now_s + RACING_S / 4
        return (yield from self._await_grant(taker, key))

    def _reuse(self, f: str, holder: Actor, *_: Actor) -> Play[Played]:
        """Let a client take a key that it has given back, and send `f` about the first grant before and afterwards.

        FORMER marks the call that is about the first grant while the client has the second. It must not affect the
        second grant, which `_probe` tests. life_cycles.py covers a key that is taken again after an expiry.
        """
        key = f"{REUSE}{next(self._numbers)}"
        asked_s = self.now_s
        if not (yield from self._take(holder, key)):
            return Played.TRY_AGAIN
        if (yield Request(holder, Call(self._calls.end, key), needs_grant=True)) != "ok":
            return Played.TRY_AGAIN
        yield Request(holder, Call(f, key, AGAIN), needs_grant=True)
        if (yield from self._await_grant(holder, key)):
            yield Request(holder, Call(f, key, FORMER), needs_grant=True)
            yield from self._probe(key, holder, asked_s)
            yield Request(holder, Call(self._calls.end, key), needs_grant=True)
        return Played.DONE

    def _crowd(self, holder: Actor, successor: Actor, _: Actor) -> Play[Played]:
        """Let one client hold hundreds of keys, and abandon them together. A successor must get them all.

        The requests are bursts, which ignore the run's rate limit. Otherwise the holds would expire one by one.
        """
        calls = self._calls
        keys = yield from self._take_many(holder)

        # A service with a limited table may have evicted some of the holds.
        if calls.is_contended and not calls.blocks:
            for key in keys[:: max(1, len(keys) // SAMPLE)]:
                yield Request(successor, calls.take(key)[0], is_burst=True)

        # A burst of renewals makes the holds expire together. Holds that do not expire are released instead.
        last_f = calls.renewal if self.expires else calls.end
        if last_f:
            for key in [*keys]:
                outcome = yield Request(holder, Call(last_f, key), needs_grant=True, is_burst=True)
                if outcome != "ok" and not self.expires:  # it may stay held forever
                    keys.remove(key)

        if self.expires:
            # Leave the holds alone until they have expired. If the service needs longer, `_take_over` keeps asking.
            yield Until(self.now_s + min(max(self.ttl_s, self.return_s), 2 * self.ttl_s))
        if calls.is_contended:
            yield from self._take_over(keys, successor)
        return Played.DONE

    def _take_many(self, holder: Actor) -> Play[list[str]]:
        """Take as many keys for a crowd as the service grants before the first one expires, and return them."""
        keys: list[str] = []
        failures = 0
        end_s = self.now_s + (min(EXPIRING_TTLS * self.ttl_s, RACING_S) if self.expires else RACING_S)
        while len(keys) < CROWD_SIZE and failures < CROWD_FAILURES_MAX and self.now_s < end_s:
            key = f"{CROWD}{next(self._numbers)}"
            if (yield from self._take(holder, key, is_burst=True)):
                keys.append(key)
            elif self.expires:
                failures += 1
            else:  # an error may have replaced the client, and then nobody could give its keys back
                break
        return keys

    def _take_over(self, keys: Sequence[str], successor: Actor) -> Play[None]:
        """Take each key and give it back. The service may free them in batches, for as long as it makes progress.

        `note_progress` keeps the run from ending meanwhile. A key is given up only after DECIDING_S of further
        refusals, which the checkers need as evidence.
        """
        calls = self._calls
        progress_s = self.note_progress()
        for key in keys:
            while (yield Request(successor, self._patient_request(key), is_burst=True)) != "ok":
                if self.now_s > progress_s + self.patience_s + DECIDING_S:
                    self.blocked.append(key)  # the final phase asks every node for it
                    return
                yield Until(self.now_s + self.ttl_s / 10)
            progress_s = self.note_progress()
            if calls.end:
                yield Request(successor, Call(calls.end, key), needs_grant=True, is_burst=True)

    def _take(self, holder: Actor, key: str, *, is_burst: bool = False) -> Play[bool]:
        """Send the calls that get a hold of a key, and return whether all succeeded."""
        for call in self._calls.take(key):
            if (yield Request(holder, call, is_burst=is_burst)) != "ok":
                return False
        return True
