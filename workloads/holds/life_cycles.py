"""Enumerates the life cycles of a hold: the way into a state, one operation, and the probes that show its effect."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kingslayer.checkers.life_cycles import NOTHING, Cycle, State
from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.script import Script, script, together


def enumerated(operations: HoldOperations, cycles: Sequence[Cycle]) -> Iterator[Script]:
    """Yield each operation in each state. The scripts that take longest come first."""
    for cycle in sorted(cycles, key=lambda cycle: cycle.state is not State.LONG_EXPIRED):
        if cycle.f == NOTHING:  # the holder stays silent
            yield from _takeovers(operations, cycle)
            continue
        for way in _ways_into(operations, cycle):
            yield _life_cycle(operations, cycle, way)


def swept(operations: HoldOperations, f: str, offset_ttls: float) -> Script:
    """Return a script in which the holder sends `f`, `offset_ttls` from when a rival could get its expired hold."""
    way = [line("a", operations.take), f"wait until returned {offset_ttls:+}"]
    return _life_cycle(operations, Cycle(State.EXPIRED, f), way)


def waiters(operations: HoldOperations, *, expires: bool) -> Iterator[Script]:
    """Yield the scripts in which a request waits for a release or an expiry. A probe shows that the key was free."""
    if not operations.wait:
        return
    waiter = line("b", operations.wait, "patiently")
    probe = [line("b", operations.end), *([operations.rival("any")] if operations.end else [])]
    if operations.end:
        yield script(line("a", operations.take), together(waiter, line("a", operations.end, "later")), *probe)
    if expires:
        yield script(line("a", operations.take, "ttl=short"), waiter, *probe)
        yield script(line("a", operations.take, "ttl=brief"), line("b", operations.wait, "ttl=brief patiently"), *probe)


def _ways_into(operations: HoldOperations, cycle: Cycle) -> list[list[str]]:
    """Return the alternative sequences of lines that bring the hold of the actor `a` into the cycle's state."""
    take = line("a", operations.take)
    take_short = line("a", operations.take, "ttl=short")
    successor = operations.rival("b", "until granted")
    return {
        State.HELD: [[take]],
        State.EXPIRING: [[take, "wait until expiring"]],
        State.EXPIRED: [[take, "wait until expired"], [take, "wait until returned +0.2"]],
        # Nobody else asks, because a service may notice the expiry only then. A faulty renewal may remove the expiry.
        State.LONG_EXPIRED: [
            [take_short, "wait until overdue"],
            [take_short, line("a", operations.renew), "wait until overdue"],
        ],
        # The successor begins to ask before the expiry, so that a grant that comes too early shows.
        State.TAKEN: [[take, "wait until expiring", successor]],
        State.RETAKEN: [[take, "wait until expired", operations.rival("a", "until granted")]],
        State.FINISHED: [[take, line("a", operations.end), line("a", cycle.f), successor]],
    }[cycle.state]


def _life_cycle(operations: HoldOperations, cycle: Cycle, way: Sequence[str]) -> Script:
    call = line("a", cycle.f, "grant=former" if cycle.state is State.RETAKEN else "")
    return script(*way, call, *_probes(operations, cycle), cycles=(cycle,))


def _probes(operations: HoldOperations, cycle: Cycle) -> list[str]:
    """Return the steps that show what the holder's call did, whatever it answered."""
    state, f = cycle
    repeat = line("a", f)
    if state is State.RETAKEN:
        return _keeping_steps(operations, "a")
    if state is State.TAKEN and f != operations.end:
        # Repeat the call twice after the successor has gone. The second answer shows what the first repeat did.
        successor_leaves = line("b", operations.end) or "wait until returned +0.1"
        return [*_keeping_steps(operations, "b"), successor_leaves, repeat, repeat]
    if state in (State.TAKEN, State.FINISHED):
        return _keeping_steps(operations, "b")
    if f == operations.end:
        return [operations.rival("b", "until granted"), *_keeping_steps(operations, "b")]
    if f == operations.renew and state in (State.HELD, State.EXPIRING):
        return [together("wait until expiring", *operations.quick_probes("meanwhile")), *operations.probes()]
    return [repeat, *operations.probes()]


def _keeping_steps(operations: HoldOperations, holder: str) -> list[str]:
    """Return the steps in which a new holder keeps its key, and a rival asks for it, until old timers have fired."""
    question = line(holder, operations.renew or operations.check, "meanwhile") if operations.is_contended else ""
    keeping = together("wait until settled", question, *operations.probes("meanwhile"))
    # The rival is first, because a holder that is told of its loss no longer holds the key for certain.
    return [*operations.probes(), keeping, *operations.quick_probes()]


def _takeovers(operations: HoldOperations, cycle: Cycle) -> Iterator[Script]:
    """Yield the scripts in which a silent holder must lose its key."""
    take = line("a", operations.take)
    successor = operations.rival("b", "until granted")
    yield script(take, "wait until expiring", successor, *_keeping_steps(operations, "b"), cycles=(cycle,))
    if not operations.renew:
        return

    # The successor renews once, and goes silent. The renewals of a former holder must not keep its hold alive.
    is_named = operations.renew in operations.named
    late_renewal = Cycle(State.FINISHED if is_named else State.TAKEN, operations.renew)
    former_renews = line("a", operations.renew, "meanwhile")
    yield script(
        take,
        line("a", operations.end) if is_named else "wait until expiring",
        successor,
        line("b", operations.renew),
        together("wait until expiring", former_renews),
        together(operations.rival("any", "until granted"), former_renews),
        cycles=(late_renewal,),
    )

    # A renewal that asks for a longer time to live must keep the key for that long.
    if operations.renews_longer:
        take_short = line("a", operations.take, "ttl=short")
        yield script(take_short, line("a", operations.renew, "ttl=usual"), "wait until expiring", *operations.probes())
