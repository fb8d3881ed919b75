"""Who led in which term: by the nodes' statuses, and by the answers to the clients of elections."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.facet_values import UNNUMBERED
from kingslayer.history.history import History
from kingslayer.history.op import ELECTED, STATUS, Op

CAMPAIGN: Final = "campaign"
RENEW: Final = "renew"
RESIGN: Final = "resign"
LEADER: Final = "leader"
WATCH: Final = "watch"
"""The operations of the facet "election"."""


class Status(msgspec.Struct, frozen=True, gc=False):
    """The status that a node reported.

    Attributes:
        node: its name.
        role, term, leader, atomic: as in kingslayer.api.capabilities.NodeStatus.
        begin_ns, end_ns: when the node was asked, and when it answered.
        events: the question and the answer; the answer alone where the question was not recorded.
    """

    node: str
    role: str
    term: int | None
    leader: str | None
    atomic: bool
    begin_ns: int
    end_ns: int
    events: tuple[Op, ...]


class Sighting(msgspec.Struct, frozen=True, gc=False):
    """One observation of who leads a term: a status, a log line, or an answer to a client.

    Attributes:
        election: its key; None where it is about the leader of the cluster.
        term, leader: the answer.
        observer: who got the answer: a node's name, or "process 4".
        itself: whether the leader itself is the observer.
        how: "status", or the operation's name.
        begin_ns, end_ns: when the observer asked, and when it got the answer.
        events: the question and the answer.
        line: the file and the line, such as n1.log:12, if the answer comes from a log.
    """

    election: Any
    term: int
    leader: str
    observer: str
    itself: bool
    how: str
    begin_ns: int
    end_ns: int
    events: tuple[Op, ...]
    line: str = ""


@dataclass(frozen=True, slots=True)
class TermLeader:
    """One leader of one term, and who saw it.

    Attributes:
        election: its key; None where it is about the leader of the cluster.
        term, leader: the term and its leader.
        first_ns, last_ns: when the leader was seen first and last.
        observers: who saw it, in that order.
    """

    election: Any
    term: int
    leader: str
    first_ns: int
    last_ns: int
    observers: tuple[str, ...]


def statuses(history: History) -> list[Status]:
    """Return the statuses that the nodes reported, in the order of the answers.

    Raises:
        HistoryError: an answer is not a status.
    """
    reported: list[Status] = []
    open_questions: dict[int | str, Op] = {}
    for op in history.non_client_events:
        if op.f != STATUS:
            continue
        if op.type == "invoke":
            open_questions[op.process] = op
            continue
        question = open_questions.pop(op.process, None)
        if op.type != "ok":
            continue
        answer = history.value(op, NodeStatus)
        reported.append(
            Status(
                node=op.node or str(op.process).partition(":")[2],
                role=answer.role,
                term=answer.term,
                leader=answer.leader,
                atomic=answer.atomic,
                begin_ns=0 if question is None else question.time,  # an unrecorded question may be arbitrarily old
                end_ns=op.time,
                events=(op,) if question is None else (question, op),
            )
        )
    return reported


def of_nodes(told: Iterable[Status]) -> list[Sighting]:
    """Return the leaders that the nodes' statuses name."""
    sightings = []
    for status in told:
        if status.term is None:
            continue
        claims_to_lead = status.role == "leader"
        leaders = dict.fromkeys(
            name for name in (status.node if claims_to_lead else None, status.leader) if name is not None
        )
        sightings += [
            Sighting(
                election=status.events[-1].key,
                term=status.term,
                leader=leader,
                observer=status.node,
                itself=claims_to_lead and leader == status.node,
                how=STATUS,
                begin_ns=status.begin_ns,
                end_ns=status.end_ns,
                events=status.events,
                line=str(status.events[-1].value.get("line", "")) if isinstance(status.events[-1].value, dict) else "",
            )
            for leader in leaders
        ]
    return sightings


class _Logged(msgspec.Struct):
    term: int
    leader: str
    line: int


def of_logs(history: History) -> list[Sighting]:
    """Return the leaders that the nodes logged during a run.

    Raises:
        HistoryError: an event is malformed.
    """
    lines = ((op, op.node or "", history.value(op, _Logged)) for op in history.non_client_events if op.f == ELECTED)
    return [
        Sighting(
            op.key,
            logged.term,
            logged.leader,
            node,
            logged.leader == node,
            ELECTED,
            0,
            op.time,
            (op,),
            f"line {logged.line}",
        )
        for op, node, logged in lines
    ]


class _Answer(msgspec.Struct):
    """The leader and its term in an answer of an election; the term is null if the service has none."""

    id: str | None = None
    term: int | msgspec.UnsetType | None = msgspec.UNSET

    def __post_init__(self) -> None:
        if self.term is not None and (self.id is None) != (self.term is msgspec.UNSET):
            raise ValueError("give both the leader's id and its term, or neither")


def of_clients(history: History) -> list[Sighting]:
    """Return the leaders that the clients of elections were told, in the order of their calls.

    Raises:
        HistoryError: an operation's value is not what the workload election records.
    """
    sightings: list[Sighting] = []
    for operation in history.operations((CAMPAIGN, LEADER, WATCH)):
        completion = operation.answer
        if completion is None:
            continue
        if completion.f == WATCH:
            answers = history.value(completion, list[_Answer])
        else:
            answers = [] if completion.value is None else [history.value(completion, _Answer)]
        events = operation.events
        sightings += [
            Sighting(
                election=operation.invocation.key,
                term=answer.term if isinstance(answer.term, int) else UNNUMBERED,
                leader=answer.id,
                observer=f"process {completion.process}",
                itself=completion.f == CAMPAIGN,
                how=completion.f,
                begin_ns=operation.begin_ns,
                end_ns=operation.end_ns,
                events=events,
            )
            for answer in answers
            if answer.id is not None
        ]
    return sightings


def term_leaders(history: History) -> tuple[TermLeader, ...]:
    """Return every leader of every term, by election and term.

    Raises:
        HistoryError: an event is malformed.
    """
    grouped: dict[tuple[str, int, str], list[Sighting]] = {}
    # without any campaign, a watch belongs to another workload
    client_sightings = of_clients(history) if CAMPAIGN in history.columns.fs else []
    for sighting in (
        *of_nodes(statuses(history)),
        *of_logs(history),
        *(seen for seen in client_sightings if seen.term != UNNUMBERED),
    ):
        election_name = "" if sighting.election is None else repr(sighting.election)
        grouped.setdefault((election_name, sighting.term, sighting.leader), []).append(sighting)
    return tuple(
        TermLeader(
            election=sightings[0].election,
            term=term,
            leader=leader,
            first_ns=min(sighting.end_ns for sighting in sightings),
            last_ns=max(sighting.end_ns for sighting in sightings),
            observers=tuple(
                dict.fromkeys(sighting.observer for sighting in sorted(sightings, key=lambda sighting: sighting.end_ns))
            ),
        )
        for (_, term, leader), sightings in sorted(grouped.items())
    )


__all__ = [
    "CAMPAIGN", "LEADER", "RENEW", "RESIGN", "WATCH", "Sighting", "Status", "TermLeader", "of_clients", "of_nodes",
    "statuses", "term_leaders",
]  # fmt: skip
