"""Finds a node that serves clients, and notes how the other nodes answer. In some systems only the leader serves."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from kingslayer.api.errors import NotLeader, OpError, describe, is_unexpected
from kingslayer.api.facets import Facet
from kingslayer.api.features import FULL, Features
from kingslayer.harness.cluster.trial.calls import CALL_S, TrialCalls, closing
from kingslayer.harness.cluster.trial.changes import changes_of
from kingslayer.harness.run.signals.watchdog import Blocked

POLL_S: Final = 0.2

Answers = Mapping[str, BaseException | None]
"""By node, what a change raised there; None if it was made."""


async def ask_all(kind: str, make: Callable[[str], Facet], nodes: Sequence[str], features: Features = FULL) -> Answers:
    """Make a change through each node. While all nodes refuse, repeat that for up to CALL_S.

    Args:
        make: makes a client of the node with this name, not opened yet.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + CALL_S
    while True:
        raised = await asyncio.gather(*(_ask(kind, make, node, features) for node in nodes))
        if loop.time() >= end_s or any(error is None or is_unexpected(error) for error in raised):
            break
        await asyncio.sleep(POLL_S)
    answers = dict(zip(nodes, raised, strict=True))
    for node, error in answers.items():
        # The concurrent changes may have conflicted with each other, so ask this node again by itself.
        if isinstance(error, OpError) and not isinstance(error, NotLeader):
            answers[node] = await _ask(kind, make, node, features)
    return answers


async def _ask(kind: str, make: Callable[[str], Facet], node: str, features: Features) -> BaseException | None:
    """Make one change, or else a plain request, through a node. Return the exception; None if it succeeded."""
    changes = changes_of(kind, features)
    async with closing(make) as connect:
        try:
            async with asyncio.timeout(CALL_S):
                facet = connect(node)
                await facet.open()
                if kind == "membership" or not changes.all:  # a new cluster may refuse membership changes at first
                    await changes.ask(facet)
                else:
                    change = changes.all[0]
                    await change.prepare(facet, text := change.text())
                    await change.invoke(facet, text)
        except (Blocked, SystemExit, Exception) as error:  # the trial of the facet reports mistakes
            return error
    return None


def note(calls: TrialCalls, answers: Answers) -> None:
    """Note how the nodes answered, if one of them served."""
    serving = [node for node, error in answers.items() if error is None]
    followers = [node for node, error in answers.items() if isinstance(error, NotLeader)]
    failures = {node: error for node, error in answers.items() if error is not None and node not in followers}
    if calls.followed:
        calls.proved.append("keys have different leaders, and each call went to the leader of its key")
    elif len(serving) == len(answers):
        calls.proved.append("every node serves")
    elif serving and followers:
        calls.proved.append(f"only the leader serves: {', '.join(followers)} answered that they do not lead")
    if serving and failures:
        first = next(iter(failures.values()))
        calls.skipped.append(
            f"{serving[0]} served, but {', '.join(failures)} did not: "
            f"{first.error if isinstance(first, OpError) else describe(first)}. If only the leader serves, raise "
            "kingslayer.NotLeader on the other nodes; in a description or a client program, that is not_leader. "
            "Otherwise most clients stay on nodes that cannot serve them, and a run tests little"
        )
