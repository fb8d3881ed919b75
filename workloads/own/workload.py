"""The workload that tests a user's primitive, and has its name."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.own.checker import OwnPromise
from kingslayer.checkers.specifications import CATCH_UP_NS
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.generator import Generator, Script, calls, script, until_ok
from kingslayer.history.op import SCRIPT, Call
from kingslayer.options.conditions import CONDITIONS
from kingslayer.primitives.primitive import Primitive
from kingslayer.units import SECOND_NS
from kingslayer.workloads.own.client import OwnClient
from kingslayer.workloads.own.keys import Key, OwnKeys
from kingslayer.workloads.own.load import OwnLoad
from kingslayer.workloads.own.progress import EachOperation
from kingslayer.workloads.own.source import OwnScripts
from kingslayer.workloads.scripts.options import CYCLES, LENGTHS, SCRIPT_LENGTH, SCRIPT_OPTIONS, Mode, mode_in
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import LAST, STUCK_S, Traits, features_in, seconds_option, until_changed

TTL_S: Final = 1.0
TAKES_S: Final = 5.0
"""How long a client asks for keys with a lost take. They may rightly be held, and must not use up the final phase."""
REFUSED_TAKES_S: Final = 13.0
"""How long it goes on with those that are refused. The final phase may end after 15 s without a success."""
EXPIRY_MARGIN_S: Final = 0.2


class OwnWorkload:
    """Random calls and scripts of a primitive's operations, judged by its promises alone.

    The promises of an extended primitive stay with their own workload: to them, a cancelled task would be a lost one.
    """

    def __init__(self, primitive: Primitive, options: Mapping[str, Any]) -> None:
        self.name = primitive.name
        self.summary = "; ".join(promise.sentence for promise in primitive.promises)
        # A run takes the features from the first facet. The last one has all operations.
        self.facets: Sequence[str] = (primitive.extends, self.name) if primitive.extends else (self.name,)
        ttl_option = "timeout" if primitive.extends == "tasks" else "ttl"
        self.options: Mapping[str, Sequence[str]] = {
            CYCLES: SCRIPT_OPTIONS[CYCLES],
            SCRIPT: (),
            CONDITIONS: (),
            SCRIPT_LENGTH: LENGTHS,
            ttl_option: (),
        }

        ttl_s = seconds_option(options, ttl_option, TTL_S)
        self.keys = OwnKeys(primitive, features_in(options), ttl_s, has_cas=options.get("cas") != "no")
        self._primitive = primitive
        self._has_given_scripts = SCRIPT in options
        self._load = OwnLoad(self.keys)
        self.scripts = None if mode_in(options) is Mode.NO else OwnScripts(primitive, options, self.keys, self._load)
        self.traits = Traits(
            stores=self.keys.changes,
            untimed=self.keys.waiting,
            each_operation=partial(EachOperation, self.keys),
            needs_company=[self.keys.first_f] if self.keys.may_need_company else [],
        )

    def client(self, *facets: Facet) -> Client:
        """Return a client of the primitive's own facet."""
        return OwnClient(facets[-1], self.keys.signatures)

    def generator(self) -> Generator:
        """Return the usual load."""
        return self._load

    def change(self) -> Generator:
        """Return the first change of a fresh key."""
        key = self.keys.new(LAST)
        if self.keys.may_need_company:
            actors = map(str, itertools.count())
            return until_ok(calls(lambda _: self.keys.call(self.keys.first_f, key, next(actors))))
        return until_changed(key.name, lambda _: self.keys.call(self.keys.first_f, key, "a"))

    def final(self) -> Generator:
        """Read each key once more, ask again for each key with a lost take, and empty a queue.

        The clients share these calls.
        """
        reads = self._final_reads()
        takes = self._keys_with_lost_takes()
        return script(lambda _: self._finish(reads, takes))

    def checkers(self) -> Sequence[Checker]:
        """Return a checker for each promise. A given script need not test all of them."""
        primitive = self._primitive
        needs_evidence = not self._has_given_scripts
        of_promises = [OwnPromise(primitive, row, needs_evidence=needs_evidence) for row in primitive.promises]
        first = [self.keys.first_f]
        probed = {f: signature.operation for f, signature in self.keys.signatures.items()}
        return [*of_promises, Liveness(first, STUCK_S, exclusive=first, probed=probed)]

    def _final_reads(self) -> Iterator[Call]:
        keys = self.keys
        for key in [*keys.used.values()]:
            yield from (keys.call(f, key, "a") for f in keys.reads if f not in keys.of_holders)

    def _keys_with_lost_takes(self) -> Iterator[Key]:
        """Yield the keys to take again. Only another take shows that a lost grant never expires."""
        yield from [key for key in self.keys.used.values() if key.lost_takes]

    def _finish(self, reads: Iterator[Call], takes: Iterator[Key]) -> Script:
        """Yield one client's share of the final reads and takes. On a queue, then claim until a claim fails."""
        keys = self.keys
        for call in reads:
            if (yield call) == "info":  # a fault may have broken this connection while it was idle
                yield call

        begin_s = now_s()
        refused = []
        for key in takes:
            outcome = yield keys.take_again(key)
            if outcome == "info" and now_s() < begin_s + TAKES_S:
                outcome = yield keys.take_again(key)
            if outcome == "fail":
                refused.append(key)
            if now_s() >= begin_s + TAKES_S:
                break
        yield from self._take_after_expiries(refused, begin_s + REFUSED_TAKES_S)

        if keys.is_queue:
            for key in [*keys.used.values()]:
                if (yield keys.call("claim", key, "a")) != "ok":
                    return

    def _take_after_expiries(self, refused: Sequence[Key], end_s: float) -> Script:
        """Yield further takes of refused keys, each time when the grant that has refused them must have expired.

        A lost take may arrive at any time, so each one explains one refusal. Only a further refusal proves anything.
        """
        within_s = self.keys.expires_within_s
        if within_s is None:
            return
        grace_s = CATCH_UP_NS / SECOND_NS  # after a fault, the limit on an expiry begins this much later

        def expiry_s(key: Key) -> float:
            return key.longest_ttl_s * (1 + CLOCKS_AGREE) + within_s + EXPIRY_MARGIN_S

        # A key is left out if its proof would take too long, as with a long time to live.
        left_s = end_s - now_s() - grace_s
        refused = [key for key in refused if key.longest_ttl_s and len(key.lost_takes) * expiry_s(key) < left_s]
        for attempt in itertools.count(1):
            pause_s = max(map(expiry_s, refused), default=0.0) + (grace_s if attempt == 1 else 0.0)
            if not refused or now_s() + pause_s >= end_s:
                return
            yield pause_s

            still_refused = []
            for key in refused:
                if now_s() >= end_s:
                    return
                outcome = yield self.keys.take_again(key)
                if outcome == "fail" and attempt < len(key.lost_takes):
                    still_refused.append(key)
            refused = still_refused
