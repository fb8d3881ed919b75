"""Chooses the targets of faults when the nodes do not report their leader."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.leader_guess import POLL_S, LeaderGuess
from kingslayer.harness.run.routes import Routes
from kingslayer.harness.run.runner import Job, Run
from kingslayer.history.op import GUESS, RUN, TURN
from kingslayer.nemesis.scenarios import Scenario
from kingslayer.nemesis.schedule.moments import LOG_LINE, MomentWatcher
from kingslayer.options.config import When

FIRST_LINE_S: Final = 5.0
"""How long to wait for a new cluster to log a line that matches `leader_lines`."""


class Aim:
    """Chooses the node for faults that target the leader, if nodes do not report one. Implements nemesis.Fallback.

    It guesses the leader if it can, and otherwise targets each node in turn.

    Attributes:
        guess: infers the leader from logs and responses. None if the nodes report their status, or no guess is needed.
        has_taken_turns: whether any repetition of the faults has targeted an arbitrary node because the leader was
            unknown.
    """

    def __init__(self, run: Run, cluster: Cluster, scenario: Scenario | None, *, wants_leader: bool) -> None:
        self._run = run
        self._cluster = cluster
        self._scenario = scenario
        self.has_taken_turns = False

        needs_guess = wants_leader and not cluster.has_status and len(cluster.names) > 1
        self.guess = LeaderGuess(cluster) if needs_guess else None

    @property
    def is_blind(self) -> bool:
        """Whether the leader is still unknown: the nodes report no status, and guessing has not succeeded yet."""
        return self.guess is not None and self._cluster.guessed_leader is None

    async def look(self) -> None:
        """Find the initial leader in the logs, and warn if `leader_lines` matches nothing."""
        for _ in range(int(FIRST_LINE_S / POLL_S)):
            if self.guess:
                await self.guess.read_logs()
            awaits_leader_line = self.is_blind and self._cluster.info.leader_lines
            if not awaits_leader_line:
                return
            await asyncio.sleep(POLL_S)
        self._run.observer.warn(
            "`leader_lines` has found no leader in the logs of the new cluster: see `kingslayer docs scenarios`"
        )

    def jobs(self, routes: Routes, watcher: MomentWatcher) -> Sequence[Job]:
        """Return the background jobs that update the guessed leader during the workload."""
        if self.guess is None:
            return []

        def changed(leader: str, source: str) -> None:
            self._run.recorder.record(RUN, "info", GUESS, leader, None, {"from": source})
            watcher.elected(leader)

        routes.on_answer = self.guess.answered
        return [self.guess.follow(changed)]

    def leader(self, episode: int) -> str | None:
        """Return the node to treat as leader in repetition number `episode` of the fault sequence.

        This is the guessed leader. If there is no guess, a scripted scenario takes the nodes in turn.
        """
        # Just before the first fault, the clients' answers so far may show which node leads. Later ones would mislead.
        if self.guess and episode == 1:
            self.guess.learn()
        if not (self.is_blind and self._scenario):
            return self._cluster.guessed_leader

        self.has_taken_turns = True
        names = self._cluster.serving or self._cluster.names
        node = names[(episode - 1) % len(names)]
        if self._scenario.aims_at_leader():
            # The scenario's checker needs to know whether each node has had its turn.
            self._run.recorder.record(RUN, "info", TURN, node, episode, None)
        return node

    def does_without(self, when: When) -> bool:
        """Return whether a scenario's fault may start although its trigger event was not seen."""
        if self._scenario is None:
            return False
        if when.moment == LOG_LINE:
            # A server may not log such a line at all. The scenario says whether its fault is still of use then.
            return self._scenario.facts.optional_line
        return self.is_blind  # without a known leader, nobody could have seen an election
