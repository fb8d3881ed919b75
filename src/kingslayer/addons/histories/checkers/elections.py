"""The model `election`: applies those checks of leaders for which a history has evidence."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from kingslayer.addons.histories.checkers.keyed import OneHolderPerKey, alone
from kingslayer.checkers.elections.checker import older_terms
from kingslayer.checkers.elections.terms import two_in_one_term
from kingslayer.checkers.every_run.single_leader import SingleLeader
from kingslayer.checkers.findings import verdict_of
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.leaders import CAMPAIGN, Sighting, of_clients, of_nodes, statuses
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict, merge


@dataclass(frozen=True, slots=True)
class RecordedElections:
    """A term has at most one leader. If leaders have leases or no terms, only one of them leads at a time.

    Detects: what SingleLeader detects in statuses; "two leaders in one term" and "term went back" in the answers to
    clients; and "two leaders at once", as OneHolderPerKey does.

    Cannot detect: leaders that nobody recorded; a stale answer to `leader`.

    Cost: O(n log n), sorting.

    Why it is sound: see those checkers, and Elections. With terms and without a lease, a deposed leader may learn of
    its successor at any later time, so the two may overlap.

    Args:
        ttl_s, reentrant: see OneHolderPerKey.
        atomic_statuses: see SingleLeader.
    """

    ttl_s: float | None = None
    atomic_statuses: bool = False
    reentrant: bool = False
    name = "elections"

    def check(self, history: History) -> Verdict:
        """Decide every election. The verdict is unknown if the history shows no leader."""
        client_sightings = of_clients(history)
        clients = {operation.who for operation in history.operations()}
        wins_by_election: dict[Any, list[Sighting]] = defaultdict(list)
        for sighting in (sighting for sighting in client_sightings if sighting.how == CAMPAIGN):
            wins_by_election[freeze(sighting.election)].append(sighting)

        node_sightings = of_nodes(statuses(history))
        verdicts = [self._of_nodes(history)] if node_sightings else []
        # So far, `verdicts` has an entry only if the nodes' statuses name a leader.
        if client_sightings or verdicts:
            findings = [
                *two_in_one_term(client_sightings),
                *(finding for won in wins_by_election.values() for finding in older_terms(won)),
            ]
            proved = "Each term had at most one leader."
            situations = {"named_leaders": len(client_sightings)}
            verdicts.append(verdict_of(self.name, findings, engine=self.name, proved=proved, situations=situations))

        # Two leaders at once are an anomaly only with leases, or without terms.
        answers = [campaign.answer.value or {} for campaign in history.operations([CAMPAIGN]) if campaign.answer]
        are_terms_unchecked = not verdicts
        if are_terms_unchecked or any(self.ttl_s or "ttl_s" in answer or "term" not in answer for answer in answers):
            exclusion = OneHolderPerKey(CAMPAIGN, self.ttl_s, reentrant=self.reentrant).check(history)
            # If the terms were checked, too few certain holds do not make the verdict unknown.
            verdicts += [] if verdicts and exclusion.cause is Cause.TOO_FEW_OPERATIONS else [exclusion]

        # The campaigns of a single client cannot show a second leader, so `alone` turns a pass into unknown.
        if (
            len(clients) == 1
            and all(sighting.how == CAMPAIGN for sighting in client_sightings)
            and not statuses(history)
        ):
            verdicts += [] if any(verdict.status != "valid" for verdict in verdicts) else [alone(min(clients))]
        return merge(verdicts)

    def _of_nodes(self, history: History) -> Verdict:
        """Judge the nodes' statuses. The verdict is unknown if an anomaly needs an atomicity that nobody declared."""
        if_atomic = SingleLeader(are_atomic=True).check(history)
        if self.atomic_statuses or not if_atomic.anomalies:
            return if_atomic
        if (proved := SingleLeader().check(history)).anomalies:
            return proved
        hint = "If each status gives the role and the term of one moment, add --atomic-statuses"
        return Verdict(status="unknown", reasons=(f"{if_atomic.anomalies[0].summary}. {hint}",))
