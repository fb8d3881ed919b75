"""Provokes each refusal once, to see that the client understands it. A run would otherwise meet it minutes later."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite, NotLeader
from kingslayer.api.facets import Claim
from kingslayer.clusters.systems.described.facet import AnsweredNo, UnlistedAnswer
from kingslayer.clusters.systems.described.facet_calls import POLL_S, POLLS_MAX, TTL_S, polls_of
from kingslayer.harness.cluster.trial.calls import CALL_S, TrialCalls
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.registry import resolve
from kingslayer.promises.facts import AT_LEAST_ONCE, SHORT_TTL
from kingslayer.workloads.tasks.client import plain_task

WAITS_S: Final = 0.3
"""A call that waits for a hold has had its first answer by then, if it polls."""
_REPORTS: Final = {"heartbeat": (), "fail": ("it failed",), "complete": (7,)}
"""The further arguments of each report. Those that change least come first, because a queue may accept them."""
_EMPTY: Final = "the queue was empty"


async def provoke(
    calls: TrialCalls, method: str, client: Any, *arguments: Any, because: str, is_promised: bool = False
) -> bool:
    """Make a call that deserves a refusal, if the service has the method. Return whether that has settled it.

    An answer that contradicts the description is a mistake. Unless the refusal `is_promised`, the service may also
    accept the call or leave its outcome open, and the result is then False.
    """
    if not calls.has(method):
        return True

    with calls.noting(method, although=because):
        try:
            async with asyncio.timeout(CALL_S):
                result = await getattr(client, method)(*arguments)
        except (NotLeader, UnlistedAnswer):
            raise
        except Definite as refusal:
            _note_refusal(calls, method, refusal, because)
            return True
        except Indefinite:
            return False

        says_no = result is False or result == [] or (method == "status" and result is None)
        if says_no:
            calls.refusals.append(method)
        elif is_promised:
            calls.note_mistake(method, f"succeeded, although {because}")
        else:
            return False
    return True


async def provoke_or_skip(
    calls: TrialCalls, method: str, client: Any, *arguments: Any, because: str, is_promised: bool = False
) -> None:
    """Call `provoke`, and say so if the refusal has not come."""
    if not await provoke(calls, method, client, *arguments, because=because, is_promised=is_promised):
        calls.skipped.append(f"{method}: saw no refusal, although {because}")


def _note_refusal(calls: TrialCalls, method: str, refusal: Definite, because: str) -> None:
    if calls.info.is_described and not isinstance(refusal, AnsweredNo):
        advice = "If that is its refusal, describe it as `no`: a failure proves nothing"
        calls.skipped.append(f"{method}: failed when {because} ({refusal.error}). {advice}")
    else:
        calls.refusals.append(method)


async def provoke_wait(calls: TrialCalls, method: str, client: Any, *arguments: Any, because: str) -> None:
    """Ask for a hold that somebody has, with a method that waits. The client is of no further use."""
    with calls.noting(method, although=because), suppress(TimeoutError):
        try:
            async with asyncio.timeout(WAITS_S):
                await getattr(client, method)(*arguments)
        except Definite:  # the server's own wait may be shorter
            return
        calls.note_mistake(method, f"succeeded, although {because}")


async def claim_from_empty_queue(calls: TrialCalls, client: Any) -> None:
    """Complete the tasks that are left, until a claim finds none."""
    for _ in range(POLLS_MAX):
        with calls.noting("claim", needed=True, although=_EMPTY):
            try:
                async with asyncio.timeout(CALL_S):
                    claim = await client.claim("w1", [], None)
            except NotLeader:
                raise
            except Definite as refusal:
                _note_refusal(calls, "claim", refusal, _EMPTY)
                return
        await calls.call("complete", client, claim, 7)
    calls.note_mistake("claim", f"still returned a task after {POLLS_MAX} completions, although {_EMPTY}")


async def report_late(calls: TrialCalls, client: Any, successor: Any, completed: Claim) -> None:
    """Send each report about a claim that has ended: a completed one, or else one that another worker has now."""
    promised = resolve("tasks", calls.features)
    unsettled = [method for method in _REPORTS if calls.has(method)]
    if promises.NAMED_GRANTS in promised or promises.SINGLE_END in promised:
        unsettled = await _report(calls, unsettled, client, completed, "the task was completed")

    checks_workers = promises.OWNER_CHECK in promised or promises.FENCED_REPORTS in promised
    can_hand_over = promised.facts >= {SHORT_TTL, AT_LEAST_ONCE}
    if unsettled and checks_workers and can_hand_over and (claims := await _handed_over(calls, client, successor)):
        former, present = claims
        unsettled = await _report(calls, unsettled, client, former, "another worker had the task")
        with suppress(Definite, Indefinite, TimeoutError):  # the former worker's report may have ended this claim
            await asyncio.wait_for(successor.complete(present, 7), CALL_S)

    if unsettled and promises.OWNER_CHECK in promised:
        calls.skipped.append(f"{', '.join(unsettled)}: saw no refusal of a late report")


async def _report(calls: TrialCalls, methods: Sequence[str], client: Any, claim: Claim, because: str) -> list[str]:
    """Send some reports about a claim, and return those that the queue has not refused."""
    return [
        method
        for method in methods
        if not await provoke(calls, method, client, claim, *_REPORTS[method], because=because)
    ]


async def _handed_over(calls: TrialCalls, client: Any, successor: Any) -> tuple[Claim, Claim] | None:
    """Let a claim of a new task expire. Return it with the next claim; None if that does not come soon."""
    timeout_s = calls.features.allowed_ttl_s(1.0)
    if timeout_s > TTL_S:
        return None
    await calls.call("submit", client, plain_task("try-late", timeout_s))
    former = await _next_claim(calls, client, "w1", timeout_s)
    present = former and await _next_claim(calls, successor, "w2", timeout_s)
    return (former, present) if former and present and former.task == present.task else None


async def _next_claim(calls: TrialCalls, client: Any, worker: str, timeout_s: float) -> Claim | None:
    for _ in range(min(polls_of(calls.features), 2 * POLLS_MAX) + int(timeout_s / POLL_S)):
        with calls.noting("claim", needed=True), suppress(Definite):
            claim: Claim = await asyncio.wait_for(client.claim(worker, [], None), CALL_S)
            return claim
        await asyncio.sleep(POLL_S)
    return None
