"""Puts the scripts of a lock, an election or a lease into rounds."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.checkers.life_cycles import Cycle, State
from kingslayer.checkers.races import RACE
from kingslayer.workloads.holds import across_faults, drawn, failovers, life_cycles, races
from kingslayer.workloads.holds.key import HoldKey
from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.play import Play, Target
from kingslayer.workloads.scripts.script import ANY, Milestone, Script, ScriptRequest, Ttl, script
from kingslayer.workloads.scripts.source import DRAWN, OPTIONAL_S, RACING_S, FaultPlan, Round, ScriptSource
from kingslayer.workloads.scripts.times import Times

RACE_REPEATS: Final = 60
"""Sixty tries find a race that hits one in 20 with a probability of 95 %."""


class HoldScripts(ScriptSource):
    """The scripts of one service with locks, leaderships or leases.

    Attributes:
        blocked: the keys that nobody has got, however long a script asked.
    """

    clients_min = 3  # a holder, its successor, and one that probes
    shares_state = False
    run_long_s = 120.0  # it also outlasts the minute for which an expired hold may be withheld

    def __init__(
        self, options: Mapping[str, Any], cycles: Sequence[Cycle], times: Times, operations: HoldOperations
    ) -> None:
        super().__init__(options, cycles, times)
        self.blocked: list[str] = []
        self.operations = operations.arguments
        self.takes = [f for f in self.operations if f in (operations.take, operations.wait)]
        self.of_outsiders = [f for f in self.operations if f not in operations.of_holder or not operations.is_contended]
        self.changes = [f for f in (operations.take, operations.renew, operations.end) if f]
        self.renewal = operations.renew
        self.holds_many = operations.end in operations.named or operations.is_portable
        self.by_role = operations
        self._numbers = itertools.count(1)
        if not operations.is_contended:  # a lease has no successor that could measure how late it expires
            times.lag_s = 0.0

    def new_target(self, play: Play) -> Target:
        """Return a key that nobody has used."""
        return HoldKey(play, f"{play.script.prefix}{next(self._numbers)}", self.by_role, self.blocked)

    def roles(self, script: Script) -> dict[str, bool]:
        """Return each actor, and whether it needs a client to itself.

        It does in a crowd, in a quick race, and if its requests may hang: behind a holder, or in a fault.
        """
        roles: dict[str, bool] = {}
        is_in_fault = script.begins_in_fault
        for position, step in enumerate(script.steps):
            meets_holder = position > 0 or len(step.requests) > 1
            for request in step.requests:
                may_hang = is_in_fault or (request.f == self.by_role.wait and meets_holder)
                if request.side:  # a roamer sends it, or else the actor's client must go there
                    may_hang = request.f in self.takes or not self._can_move
                # A service may limit the holds of one client, and a crowd would use them all up.
                roles[request.actor] = roles.get(request.actor, script.keys > 1) or may_hang
            if step.awaits(Milestone.FAULT_BEGINS, Milestone.FAULT_ENDS):
                is_in_fault = step.awaits(Milestone.FAULT_BEGINS)
        roles.pop(ANY, None)
        # The requests of a quick race must not wait for those of another script.
        is_quick_race = script.prefix == RACE and not script.awaits(*Milestone)
        return dict.fromkeys(roles, True) if is_quick_race else roles

    def trial(self, ttl: Ttl) -> Script:
        """Return a script that only gets a hold."""
        return script(line("a", self.by_role.take, f"ttl={ttl}"))

    def takeover(self) -> Script:
        """Return a script in which a rival waits for a short hold."""
        operations = self.by_role
        return script(line("a", operations.take, "ttl=short"), operations.rival(ANY, "until granted"))

    def allows_twin(self, f: str) -> bool:
        """Return whether any client can use a grant."""
        return self.by_role.is_portable

    def check_request(self, request: ScriptRequest, earlier: Sequence[ScriptRequest]) -> None:
        """Refuse a query by an actor other than `any`, a former grant that no request can name, and a second lease."""
        operations = self.by_role
        if request.actor != ANY and request.f not in (*self.takes, *operations.of_holder):
            raise UsageError(f"{request.f} is about no grant", f"write `{ANY}: {request.f}`")
        if request.grant == "former" and request.f not in operations.named:
            raise UsageError("a request cannot name a former grant", 'if it can, add "named_grants" to `promises`')

        # The first request must be the grant, and no later one may be.
        is_misplaced = (request.f == operations.take) == bool(earlier)
        if not operations.is_contended and is_misplaced:
            raise UsageError("a script has exactly one lease", f"send {operations.take} first, and only once")

    def whole_run(self) -> Script:
        """Return the script that shows a hidden limit on the time to live."""
        operations = self.by_role
        return script(
            line("a", operations.take, "ttl=long"),
            "wait until the run ends",
            *operations.quick_probes(),
            line("a", operations.check or operations.renew),
        )

    def life_cycles(self, random: Random) -> Iterator[Round]:
        """Yield a round with all life cycles, and then one with requests at several times around the expiry.

        The second round needs the server's expiry lag, which the first round measures.
        """
        operations = self.by_role
        expires = self.times.expires
        yield Round(
            [*life_cycles.enumerated(operations, self.cycles), *life_cycles.waiters(operations, expires=expires)],
            self._drawn(random, awaits_expiry=expires),
            optional_s=self.length * OPTIONAL_S,
        )
        yield Round([life_cycles.swept(operations, f, offset) for offset in self.sweep() for f in operations.of_holder])

    def races(self, random: Random) -> Iterator[Round]:
        """Yield the quick races, those that wait, and last the crowds, which may use up a service's limits."""
        operations = self.by_role
        expires = self.times.expires
        valid_hold_races = races.of_valid_holds(operations)
        repeats = [race for _ in range(RACE_REPEATS) for race in random.sample(valid_hold_races, len(valid_hold_races))]
        yield Round(
            [], valid_hold_races + races.of_released_holds(operations) + repeats, RACING_S, self.at_once(are_races=True)
        )

        waiting_races = races.that_wait(operations, expires=expires)
        # Clients that have one hold at a time need several times to live for these.
        waiting_s = RACING_S + 2 * self.times.beat_s
        background_crowd = (
            [races.healthy_crowd(operations, is_released=self.has_conditions)] if self.holds_many and expires else []
        )
        yield Round([*background_crowd, *races.returns(operations, expires=expires)], waiting_races * 2, waiting_s)
        yield Round(races.crowds(operations, expires=expires, holds_many=self.holds_many))

    def across(self, plan: FaultPlan, random: Random) -> Iterator[Round]:
        """Yield one round: each state, and then as many of their operations and of the drawn scripts as fit."""
        operations = self.by_role
        optional = across_faults.each_operation(operations, plan)
        optional += self._drawn(random, awaits_expiry=plan.awaits_expiry, faults=1)
        random.shuffle(optional)
        yield Round(across_faults.each_state(operations, plan), optional)

    def on_both_sides(self, plan: FaultPlan) -> list[Script]:
        """Return the scripts of holders, rivals and waiters on each side."""
        awaits_expiry = plan.awaits_expiry or (plan.is_first and self.times.expires)  # the first fault is the long one
        scripts = failovers.on_both_sides(self.by_role, plan, can_move=self._can_move, awaits_expiry=awaits_expiry)
        if self.holds_many:  # otherwise each of these would keep a client to itself
            is_expiry_final = any(cycle.state is State.LONG_EXPIRED for cycle in self.cycles)
            scripts += failovers.after_failover(self.by_role, plan, is_expiry_final=is_expiry_final)
        return scripts

    @property
    def _can_move(self) -> bool:
        return self.moves_holders or not self.by_role.is_contended

    def during(self, random: Random) -> list[Script]:
        """Return scripts that get, renew and end holds while a fault lasts."""
        return across_faults.within_fault(self.by_role, random, is_slow=self.times.is_slow)

    def abandoned_hold(self, ttl: Ttl) -> Script | None:
        """Return the script of a hold that the last leader of a strike may inherit, and must let expire."""
        return across_faults.abandoned_hold(self.by_role, ttl)

    def fresh_hold(self) -> Script:
        """Return the script whose long hold is made during a fault."""
        return across_faults.fresh_hold(self.by_role)

    def _drawn(self, random: Random, *, awaits_expiry: bool, faults: int = 0) -> list[Script]:
        return [
            drawn.draw(self.by_role, random, awaits_expiry=awaits_expiry, faults=faults, length=self.length)
            for _ in range(DRAWN)
        ]
