"""Enumerates the scripts of a hold that have a fault as a step: each state before it, and each operation after it.

Most holds outlast the outage by far. A few end soon after the measured outage, which shows a lost renewal or a lost
expiry. A server may fail to flush only its very last change, so each kind of request takes its turn as the last one
before a crash.
"""

from __future__ import annotations

from random import Random
from typing import Final

from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.script import Script, Ttl, script, together
from kingslayer.workloads.scripts.source import FaultPlan

TURNS: Final = 30
"""This many grants of one key leave its token far ahead of all live holds, from which a counter may be rebuilt."""
WITHIN_FAULT: Final = 48
"""How many scripts begin during a fault. If each probe must wait for its timeout, a quarter of them do."""


def each_state(operations: HoldOperations, plan: FaultPlan) -> list[Script]:
    """Return scripts that carry a hold across a fault in each state, such as held, released or abandoned.

    Clients may be scarce, so the scripts whose actors need their clients after the fault come last.
    """
    states = _states(operations, plan)
    held = states["held"]
    free_probe = operations.rival("any", "until granted") or line("a", operations.check or operations.renew)
    scripts = _medium_holds(operations, plan) if plan.awaits_medium else []
    if operations.is_contended and Ttl.MEDIUM in plan.abandoned_ttls:  # this one is in every snapshot of the strike
        rival = operations.rival("any", "until granted")
        scripts.append(script(line("a", operations.take, "ttl=medium"), "fault", "wait until expiring", rival))
    if operations.is_contended and plan.spans_next:
        scripts += _successions(operations, plan)
    if plan.is_first:  # a hold that ends with its session is certain only before the faults
        confirmation = line("a", operations.renew or operations.end)
        scripts.append(script(*held, *operations.probes(), confirmation))

    fault_sequences = (["fault"], ["fault", "fault"]) if plan.spans_next else (["fault"],)
    for faults in fault_sequences:
        # A rival shows what has become of the key. The request for a key that is still held is sent only once.
        scripts += [script(*setup, *faults, line("any", operations.look), free_probe) for setup in states.values()]

    probed_meanwhile = together("wait until the fault ends", *operations.probes("meanwhile"))
    scripts.append(script(*held, "wait until the fault begins", probed_meanwhile))
    holder_requests = [line("a", f) for f in (operations.check, operations.renew, operations.end)]
    scripts.append(script(*held, "fault", *holder_requests, free_probe))
    if plan.spans_next:
        scripts.append(script(*held, "fault", "fault", *holder_requests, free_probe))

    # After the fault, a former holder sends its requests while a successor has the key.
    if "handed over" in states:
        stale_requests = [line("a", f) for f in operations.of_holder]
        scripts.append(script(*states["handed over"], "fault", *stale_requests, *operations.quick_probes()))
    elif plan.awaits_expiry:
        stale_requests = [line("a", f) for f in operations.of_holder]
        successor = operations.rival("b", "until granted")
        scripts.append(script(*states["abandoned"], "fault", successor, *stale_requests, *operations.quick_probes()))
    return scripts


def each_operation(operations: HoldOperations, plan: FaultPlan) -> list[Script]:
    """Return each operation in each state: during the fault, after it, and after a successor has got the key."""
    probes = operations.quick_probes()
    scripts = []
    for f in operations.of_holder:
        call = line("a", f)
        for state, setup in _states(operations, plan).items():
            scripts.append(script(*setup, "fault", call, *probes))
            if state in ("released", "abandoned"):
                scripts.append(script(*setup, "fault", operations.rival("b", "until granted"), call, *probes))
            elif state == "held":
                scripts.append(
                    script(*setup, "wait until the fault begins", call, "wait until the fault ends", *probes)
                )
    return scripts


def fresh_hold(operations: HoldOperations) -> Script:
    """Return the script whose long hold is made during a fault, and probed after it."""
    probes = [*filter(None, operations.quick_probes())] or [line("any", operations.renew)]
    return script(line("a", operations.take, "ttl=long"), "wait until the fault ends", *probes)


def abandoned_hold(operations: HoldOperations, ttl: Ttl) -> Script | None:
    """Return the script whose hold is abandoned during a fault, and must expire after it.

    No rival can show that a lease has ended, so its script waits out the grace period. Only a short one is worth that.
    """
    abandoning = [line("a", operations.take, f"ttl={ttl}"), "wait until the fault ends"]
    if operations.is_contended:
        return script(*abandoning, "wait until expiring", operations.rival("any", "until granted"))
    if ttl is not Ttl.SHORT:
        return None
    probes = [*filter(None, operations.quick_probes())] or [line("any", operations.renew)]
    return script(*abandoning, "wait until overdue +1", *probes)


def within_fault(operations: HoldOperations, random: Random, *, is_slow: bool) -> list[Script]:
    """Return scripts whose holds are made during a fault, and probed after it."""
    take_long = line("a", operations.take, "ttl=long")
    take_short = line("a", operations.take, "ttl=short")
    end = line("a", operations.end)
    recovery = "wait until the fault ends"
    weighted_scripts = [fresh_hold(operations)] * 2
    if operations.is_contended and not is_slow:
        successor = operations.rival("any", "until granted")
        weighted_scripts += [script(take_short, line("a", f), end, recovery, successor) for f in ("", operations.renew)]
        if end:
            weighted_scripts.append(script(take_long, end, recovery, successor))
    probes_time_out = operations.blocks and not operations.look
    count = WITHIN_FAULT // 4 if probes_time_out else WITHIN_FAULT
    return random.choices(weighted_scripts, k=count)


def _states(operations: HoldOperations, plan: FaultPlan) -> dict[str, list[str]]:
    """Return, for each state that a server must recover, the lines that bring a key into it."""
    take_long = line("a", operations.take, "ttl=long")
    take_short = line("a", operations.take, "ttl=short")
    states = {"held": [take_long]}
    if operations.renew and operations.renews_longer:
        states["renewed"] = [take_short, line("a", operations.renew, "ttl=long")]
    elif operations.renew:
        states["renewed"] = [take_long, line("a", operations.renew)]
    if operations.end:
        states["released"] = [take_long, line("a", operations.end)]
    if operations.end in operations.named and operations.is_contended:
        states["handed over"] = [*states["released"], operations.rival("b", "ttl=long")]
        states["handed over and released again"] = [*states["handed over"], line("a", operations.end)]
    if plan.awaits_expiry:
        states["abandoned"] = [take_short]
    return states


def _successions(operations: HoldOperations, plan: FaultPlan) -> list[Script]:
    """Return the scripts in which a key has had several holders before a fault."""
    scripts = []

    # So many turns would use up the time to live of medium holds before the fault begins.
    if operations.end and plan.restarts and not plan.awaits_medium:
        turns = [line("a", operations.take), line("a", operations.end)] * TURNS
        scripts.append(script(*turns, "fault", operations.rival("any", "until granted")))
    if plan.awaits_expiry:  # the first fault saves the wait for the expiry
        takeover = [line("a", operations.take, "ttl=short"), "fault", operations.rival("b", "ttl=long until granted")]
        scripts.append(script(*takeover, "fault", *operations.quick_probes()))
    return scripts


def _medium_holds(operations: HoldOperations, plan: FaultPlan) -> list[Script]:
    """Return the scripts whose hold outlives the fault. It must last for its whole time to live, and then expire."""
    take = line("a", operations.take, "ttl=medium")
    probes = [*filter(None, operations.quick_probes())] or [line("a", operations.renew)]
    scripts = []
    if operations.renew:
        renewed = [take, "wait until aged", line("a", operations.renew)]
        scripts.append(script(*renewed, "fault", "wait until expiring", *probes))
    # A restored hold must expire, also if it is renewed for the time to live that the server has restored.
    optional_renewals = dict.fromkeys(("", line("a", operations.renew) if plan.restarts else ""))
    for renewal in optional_renewals:
        if operations.is_contended:
            ending = ["wait until expiring", operations.rival("any", "until granted")]
        elif plan.defers_overdue:
            ending = ["wait until the run ends", *probes]
        else:  # a server may begin the time to live again, and double it
            ending = ["wait until overdue +2", *probes]
        scripts.append(script(take, "fault", renewal, *ending))
    return scripts
