"""Enumerates the scripts of a hold that ask both sides of a failover: who renews, waits and asks, and where.

One holder keeps renewing at the old leader, and another follows the new one. Rivals and waiters ask on each side, and
former holders come back afterwards. Such a run has twelve more clients, unless the user sets their number.

A holder keeps its grant when it moves to another node, if its requests are described as HTTP or the service has
`portable_grants`, and if holds do not end with a connection or a session. Its calls name the process that got the grant
as `holder`. A proxy may know only its own grants. So another node's answers count only if the history shows that only
the leader grants, or that another node has accepted a renewal.
"""

from __future__ import annotations

from typing import Final

from kingslayer.history.scripts import FAULT_BEGINS, FAULT_ENDS
from kingslayer.workloads.holds.operations import HoldOperations, line
from kingslayer.workloads.scripts.script import SUCCESSOR_SERVES, Script, script, together
from kingslayer.workloads.scripts.source import FaultPlan

_OLD: Final = "side=old"
_NEW: Final = "side=new"


def on_both_sides(operations: HoldOperations, plan: FaultPlan, *, can_move: bool, awaits_expiry: bool) -> list[Script]:
    """Return the scripts. A holder that cannot move gets its grant on the side that it will ask."""

    def take(ttl: str, side: str) -> str:
        return line("a", operations.take, f"ttl={ttl} {'' if can_move else side}")

    def throughout(*requests: str) -> str:
        return together(FAULT_ENDS, *(f"{request} meanwhile" for request in requests if request))

    probes = operations.quick_probes()
    release = line("a", operations.end, _NEW)
    renewal = line("a", operations.renew, _NEW)
    successor = operations.rival("b", f"ttl=long {_NEW} until granted")
    stale_requests = [line("a", f) for f in operations.of_holder]
    scripts = []

    # The holder stays with the old leader, until the successor has let its hold expire.
    if awaits_expiry and operations.renew:
        outsider = operations.rival("any", _NEW) or line("any", operations.look, _NEW)
        asking = throughout(line("a", operations.renew, _OLD), outsider)
        scripts.append(script(take("short", _OLD), FAULT_BEGINS, asking, *stale_requests))

    # The holder follows the leader, while a rival asks the old one.
    asking = throughout(renewal, *operations.quick_probes(_OLD))
    scripts.append(script(take("usual", _NEW), FAULT_BEGINS, asking, *probes, line("a", operations.renew)))

    # Only the successor learns of a renewal. The old leader's timer still runs when it returns, and fires too early.
    if plan.outlasts_old_timers and operations.renew:
        renewed = [take("medium", _NEW), FAULT_BEGINS, SUCCESSOR_SERVES, renewal, FAULT_ENDS]
        scripts.append(script(*renewed, "wait until expiring", *probes, line("a", operations.renew)))

    # The holder and a rival ask the successor at once about a late grant of the old leader.
    eagerly = f"{_NEW} meanwhile"
    at_once = together(SUCCESSOR_SERVES, line("a", operations.renew, eagerly), *operations.quick_probes(eagerly))
    old_view = throughout(line("any", operations.look, _OLD), line("a", operations.check, _OLD))
    handover = [release, successor, old_view, *probes] if release else [FAULT_ENDS]
    scripts.append(script(take("long", _NEW), FAULT_BEGINS, at_once, renewal, *handover))

    # Only the old leader hears of a release, or of a request for a free key. It may answer after its return.
    lone_take = line("a", operations.take, f"ttl=long {_OLD} patiently")
    scripts.append(script(FAULT_BEGINS, lone_take, FAULT_ENDS, *probes, line("a", operations.renew)))
    if operations.end:
        lone_release = line("a", operations.end, f"{_OLD} patiently")
        afterwards = [line("any", operations.look), operations.rival("any", "until granted")]
        scripts.append(script(take("long", _OLD), FAULT_BEGINS, lone_release, FAULT_ENDS, *afterwards))

    # A waiter on each side asks for an abandoned hold. The former holder and its old timer must not end the new one.
    if awaits_expiry and operations.is_contended:
        waiters = together(successor, line("any", operations.wait, _OLD))
        afterwards = [*stale_requests, *probes, line("b", operations.renew)]
        scripts.append(script(take("short", _NEW), FAULT_BEGINS, SUCCESSOR_SERVES, waiters, FAULT_ENDS, *afterwards))

    # A takeover must outlast the next failover, too. The first fault saves the wait for the expiry.
    if plan.awaits_expiry and plan.spans_next and operations.is_contended and operations.renew:
        takeover = [line("a", operations.take, "ttl=short"), "fault", operations.rival("b", "ttl=long until granted")]
        scripts.append(script(*takeover, "fault", line("a", operations.renew)))
    return scripts


def after_failover(operations: HoldOperations, plan: FaultPlan, *, is_expiry_final: bool) -> list[Script]:
    """Return the scripts in which a successor must wake a waiter, and must not revive a hold that has expired."""
    scripts = []
    if operations.wait and operations.end:
        handover = together(line("any", operations.wait, "patiently"), line("a", operations.end, "later"))
        scripts.append(script(line("a", operations.take, "ttl=long"), "fault", handover))
    if is_expiry_final and plan.awaits_medium and operations.renew and operations.is_contended:
        # The successor may begin the time to live again.
        wait = "wait until the run ends" if plan.defers_overdue else "wait until overdue +1"
        scripts.append(script(line("a", operations.take, "ttl=medium"), "fault", wait, line("a", operations.renew)))
    return scripts
