"""Holds the changes of one facet to the proof that clients send each request once, and notes what came out."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from kingslayer.api.errors import OpError, describe
from kingslayer.harness.cluster.trial.calls import CALL_S, AnswerMissing, TrialCalls
from kingslayer.harness.cluster.trial.changes import ChangingMethod, ChangingMethods, changes_of
from kingslayer.harness.cluster.trial.lost_messages import RuleBroken
from kingslayer.harness.cluster.trial.node_relays import Proxies
from kingslayer.harness.cluster.trial.sent_once import HANG_S, SETTLE_S, Connect, SentOnceProof, Unprovable
from kingslayer.harness.run.signals.watchdog import Blocked

_NO_STATUS: Final = "that needs a `status` that finds a task by the id that `submit` sends, not by the server's own id"


async def prove(
    calls: TrialCalls, proxies: Proxies, connect: Connect, *, hang_s: float = HANG_S, settle_s: float = SETTLE_S
) -> None:
    """Prove that the clients of a facet send each request once.

    Args:
        calls: calls the facet's methods, and records mistakes.
        proxies: in front of a node.
        connect: makes the clients.
        hang_s: how long replies are missing.
        settle_s: how long a client may take to get replies again.
    """
    changes = changes_of(calls.kind, calls.features)
    if not changes.all:
        why = _NO_STATUS if calls.kind == "tasks" else f"there is no such check for {calls.kind}"
        calls.skipped.append(f"could not check that requests are sent only once: {why}")
        return
    with suppress(AnswerMissing):
        await _reach(changes, calls, proxies, connect)
        calls.forget_exchanges()
        provable = [change for change in changes.all if _is_provable(change, calls)]
        proofs = (SentOnceProof(change, changes.answers, proxies, connect, hang_s, settle_s) for change in provable)
        await asyncio.gather(*(_note(proof, calls) for proof in proofs))


def _is_provable(change: ChangingMethod, calls: TrialCalls) -> bool:
    """Return whether the method has made no mistake so far. A cas qualifies only if it can create a key."""
    can_create = calls.info.has_cas and calls.info.cas_creates
    return not calls.mistakes.get(change.method) and (can_create or change.method != "cas")


async def _reach(changes: ChangingMethods, calls: TrialCalls, proxies: Proxies, connect: Connect) -> None:
    """Check that a client works through a proxy. A client that blocks the event loop also blocks the proxy.

    Raises:
        AnswerMissing: the client does not work through the proxy.
    """
    async with proxies.one() as proxy:
        proxy_ip = proxy.address.partition(":")[0]
        facet = connect(proxy_ip)
        for method, call in (("open", facet.open), (changes.look, lambda: changes.answers(facet))):
            with calls.noting(method, needed=True):
                try:
                    async with asyncio.timeout(CALL_S):
                        await call()
                except Exception as error:
                    why = f"{method} fails when node.ip is the address of a proxy: {_in_words(error)}"
                    calls.skipped.append(f"could not check that requests are sent only once: {why}")
                    raise AnswerMissing from None


async def _note(proof: SentOnceProof, calls: TrialCalls) -> None:
    """Run a proof, and record it as proved, skipped or a mistake."""
    method = proof.change.method
    try:
        await proof.run()
    except Blocked as blocked:
        with calls.noting(method):
            raise blocked  # `noting` records it as a mistake
    except RuleBroken as broken:
        calls.note_mistake(method, str(broken))
    except Exception as error:
        calls.skipped.append(f"could not check that {method} sends its request only once: {_in_words(error)}")
    else:
        calls.proved.append(f"{method} sends each request once, and is honest if its reply is lost")


def _in_words(error: Exception) -> str:
    """Return why a proof could not go on. Only an unexpected exception is named by its class."""
    if isinstance(error, TimeoutError):
        return "a call that the check needs did not succeed in time"
    if isinstance(error, OpError):
        return f"a call that the check needs did not succeed: {error.error}"
    return str(error) if isinstance(error, Unprovable) else describe(error)
