"""Draws scripts for a hold. They find what nobody has thought of."""

from __future__ import annotations

from random import Random
from typing import Final

from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.script import Script, Ttl, script, together

STEPS_MAX: Final = 4
"""The most steps before a fault, and after it."""


def draw(
    operations: HoldOperations, random: Random, *, awaits_expiry: bool, faults: int = 0, length: int = 1
) -> Script:
    """Return a grant, a few operations of any actor about any of its grants, and closing probes."""
    draft = _Draft(operations, random, awaits_expiry=awaits_expiry)
    draft.take("a")
    # Nothing waits before a fault, because all other scripts would have to wait, too.
    for _ in range(random.randint(0, length * STEPS_MAX)):
        draft.add_step(may_wait=not faults)
    draft.lines += ["fault"] * faults
    for _ in range(random.randint(1, length * STEPS_MAX)):
        draft.add_step(may_wait=True)

    # Only now may a rival be refused. A fair lock would keep its place, and refuse the other actors.
    draft.lines += operations.quick_probes()
    if operations.end and draft.holder:
        draft.lines += [line(draft.holder, operations.end), operations.rival("any", "until granted")]
    return script(*draft.lines)


class _Draft:
    """A script in the making. It follows who should hold the key, only to choose steps that lead somewhere."""

    def __init__(self, operations: HoldOperations, random: Random, *, awaits_expiry: bool) -> None:
        self.lines: list[str] = []
        self.holder = ""
        self._operations = operations
        self._random = random
        self._awaits_expiry = awaits_expiry
        self._actors: list[str] = []
        self._is_short = False

    def take(self, actor: str, manner: str = "") -> None:
        """Let an actor get the key, with any time to live."""
        ttl = self._random.choice((Ttl.BRIEF, Ttl.SHORT, Ttl.USUAL, Ttl.LONG, Ttl.LONG, Ttl.LONG))
        self.lines.append(line(actor, self._operations.take, f"ttl={ttl} {manner}"))
        self.holder = actor
        self._actors.append(actor)
        self._is_short = ttl in (Ttl.BRIEF, Ttl.SHORT)

    def add_step(self, *, may_wait: bool) -> None:
        """Add a request, a race, a grant to a successor, or the script's one wait for an expiry."""
        random = self._random
        operations = self._operations
        can_expire = may_wait and self._awaits_expiry and self._is_short
        chance = random.random()
        if chance < 0.5 and not self.holder and operations.is_contended:
            self.take(random.choice("ab"), "until granted" if may_wait else "")
        elif chance < 0.5 and can_expire:
            self._awaits_expiry = False
            self.lines.append(random.choice(("wait until expiring", "wait until expired")))
            if operations.is_contended and random.random() < 0.7:
                self.take("b" if self.holder == "a" else "a", "until granted")
        elif operations.of_holder:
            is_race = chance > 0.85
            actors = sorted({*self._actors}) if is_race else [random.choice(self._actors)]
            self.lines.append(together(*map(self._request, actors)))

    def _request(self, actor: str) -> str:
        """Return a random request about an actor's grant. Some use its former grant, or renew for longer."""
        operations = self._operations
        f = self._random.choice(operations.of_holder)
        is_varied = self._random.random() < 0.4
        if is_varied and self._actors.count(actor) > 1:
            return line(actor, f, "grant=former")
        if is_varied and f == operations.renew and operations.renews_longer:
            self._is_short = False
            return line(actor, f, "ttl=long")
        if f == operations.end and actor == self.holder:
            self.holder = ""
        return line(actor, f)
