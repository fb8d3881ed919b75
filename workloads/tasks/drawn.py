"""Draws scripts for a task. They find what nobody has thought of."""

from __future__ import annotations

from random import Random
from typing import Final

from kingslayer.api.facet_values import PRIORITIES
from kingslayer.workloads.scripts.script import Script, Ttl, script
from kingslayer.workloads.tasks.operations import OBSERVE, TaskOperations, claim

STEPS_MAX: Final = 3
"""The most steps before a fault, and after it."""


def draw(operations: TaskOperations, random: Random, ttl: Ttl, faults: int = 0, length: int = 1) -> Script:
    """Return a claim, a few requests of either worker, and closing probes.

    The dispatcher cannot know which task it will get, so all scripts of a round have the same timeout.
    """
    deadline = " deadline=far" if random.random() < 0.2 else ""
    draft = _Draft(operations, random)
    draft.lines.append(claim("a", f"ttl={ttl} priority={random.randrange(PRIORITIES)}{deadline}"))
    for _ in range(random.randint(0, length * STEPS_MAX)):
        draft.add_step(ttl, can_expire=operations.expires and ttl is not Ttl.LONG)
    draft.lines += ["fault"] * faults
    for _ in range(random.randint(1, length * STEPS_MAX)):
        draft.add_step(Ttl.USUAL if faults else ttl, can_expire=operations.expires and ttl is not Ttl.LONG)
    return script(*draft.lines, OBSERVE, operations.status)


class _Draft:
    """A script in the making. It has two workers at most, because many queues give a task only three attempts."""

    def __init__(self, operations: TaskOperations, random: Random) -> None:
        self.lines: list[str] = []
        self._operations = operations
        self._random = random
        self._workers = ["a"]
        self._first_end = ""

    def add_step(self, ttl: Ttl, *, can_expire: bool) -> None:
        """Add a report, a status, a second submit, or the claim of a successor."""
        operations = self._operations
        random = self._random

        # A successor can get the task after a failure that is retried, or after an unreported claim has expired.
        comes_back = (self._first_end == "fail" and operations.retries) if self._first_end else can_expire
        chance = random.random()
        if chance < 0.4 and comes_back and len(self._workers) == 1:
            self._workers.append("b")
            self.lines.append(claim("b", f"ttl={ttl}"))
        elif chance > 0.8:
            self.lines.append(random.choice((operations.status, "any: submit")))
        else:
            worker = random.choice(self._workers) if operations.fenced == operations.reports else self._workers[-1]
            f = random.choice(operations.reports)
            self.lines.append(f"{worker}: {f}")
            if f != "heartbeat":
                self._first_end = self._first_end or f
