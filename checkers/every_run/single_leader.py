"""The checker of the nodes' statuses: a term has one leader, and the term of a node never decreases.

Only atomic statuses count: any other may pair an old role with a new term, and look like a second leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kingslayer.checkers.elections.terms import two_in_one_term
from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.excuses import Symptom, SymptomKind
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.leaders import Status, of_logs, of_nodes, statuses
from kingslayer.history.op import ENDED, freeze
from kingslayer.history.restores import eras_in
from kingslayer.history.verdict import Verdict


class SingleLeader:
    """By the nodes' own statuses, a term has at most one leader, and the term of a node never decreases.

    Detects: "two leaders in one term": two nodes report that they lead one term, or nodes name different leaders of it.
    "term went back": a node reports a lower term than before.

    Cannot detect: what happens between two questions, of which there are four a second, unless the nodes log it;
    anything about a system whose statuses are not atomic (a reason says so); a term that a node lost in a restart,
    because it may report a term that is not on its disk yet, unless it has led that term.

    Cost: O(n log n) in the statuses; a history without any costs nothing.

    Why it is sound: the role, term and leader in an atomic status were true together at some moment between question
    and answer. A term keeps its leader for ever, so these moments need not be compared. A term went back only if the
    second question was asked after the first answer. The table of excuses covers a restart between them. But a node
    stores a term before it asks others for their votes, so only the loss of its data excuses a term below one that it
    has led. A restore from a backup may begin the terms anew, so each era is compared only with itself.

    Args:
        are_atomic: all statuses are atomic, even if they do not say so.
        is_expected: the nodes should report statuses, so a run without any has not been checked.
    """

    name = "single leader"

    def __init__(self, *, are_atomic: bool = False, is_expected: bool = False) -> None:
        self._are_atomic = are_atomic
        self._is_expected = is_expected

    def check(self, history: History) -> Verdict:
        """Compare all statuses.

        Raises:
            HistoryError: an event is not a status.
        """
        answers = statuses(history)
        atomic_statuses = [
            status for status in answers if (status.atomic or self._are_atomic) and status.term is not None
        ]
        has_unused_terms = not atomic_statuses and any(status.term is not None for status in answers)
        reason = "The nodes' terms were not compared, because the system does not say that its statuses are atomic."

        # Logs are never compared with statuses, which may count terms in another way.
        logged_leaders = of_logs(history)
        double_leaders: list[Finding] = []
        lower_terms: list[Symptom] = []
        for era in eras_in(history.non_client_events):
            reported = [status for status in atomic_statuses if era.has(status.events)]
            logged = [sighting for sighting in logged_leaders if era.has(sighting.events)]
            double_leaders += [*two_in_one_term(of_nodes(reported))] or two_in_one_term(logged)
            lower_terms += _went_back(reported)

        # With a count of 0, `passed` makes the verdict unknown: statuses were expected, and none came.
        if atomic_statuses or (self._is_expected and not answers):
            check = checks.passed(self.name, statuses=len(atomic_statuses))
        elif logged_leaders:
            check = checks.passed(self.name, logged_leaders=len(logged_leaders))
            has_unused_terms = False
        else:
            check = checks.not_applicable(self.name, "the nodes report no atomic status with a term")
        went_back = (symptom for symptom in lower_terms if not _is_of_new_process(history, symptom))
        notes = (reason,) if has_unused_terms else ()
        return judged(self.name, history, went_back, found=double_leaders, others=[check], reasons=notes)


def _is_of_new_process(history: History, symptom: Symptom) -> bool:
    """Return whether the server exited between its two answers. The checker of exits judges that."""
    if SymptomKind.LOWER_TERM not in symptom.kinds:
        return False
    exits = (op for op in history.non_client_events if (op.f, op.type) == (ENDED, "ok") and op.node in symptom.nodes)
    return any(symptom.begin_ns < history.value(op, EndedEvent).time_ns < symptom.end_ns for op in exits)


def _went_back(answers: Sequence[Status]) -> Iterator[Symptom]:
    """Yield a symptom each time that the term of a node decreased."""
    highest: dict[tuple[str, object], Status] = {}
    last_as_leader: dict[tuple[str, object], Status] = {}
    has_peers = len({status.node for status in answers}) > 1  # a single node may lead before its term is on disk
    for status in answers:
        # Statuses from imported logs may have a key that names their Raft group. Each group counts its own terms.
        member = status.node, freeze(status.events[-1].key)
        reign = last_as_leader.get(member)
        # A server may report the term 0 until it has read its disk, or has heard from its database.
        if reign and 0 < (status.term or 0) < (reign.term or 0) and reign.end_ns < status.begin_ns:
            yield _forgotten(last_as_leader.pop(member), status)._replace(bug=member)
            highest[member] = status
        elif status.role == "leader" and has_peers:
            last_as_leader[member] = status

        earlier = highest.setdefault(member, status)
        if (status.term or 0) >= (earlier.term or 0):
            highest[member] = status
            continue
        if status.begin_ns <= earlier.end_ns:  # the two questions overlap, so either may have been answered first
            continue

        before, after = seconds(earlier.end_ns, status.end_ns)
        seen = f"{status.node} reported term {earlier.term} at {before} and term {status.term} at {after}"
        summary = f"{seen}, and no fault had restarted it: the term of a node never decreases"
        yield Symptom(
            seen,
            Finding("term went back", summary, events_of(earlier, status)),
            kinds=(SymptomKind.LOWER_TERM,),
            nodes=(status.node,),
            begin_ns=earlier.begin_ns,
            end_ns=status.end_ns,
            bug=member,
        )
        # Go on from the lower term, so that one restart does not also excuse a later decrease.
        highest[member] = status


def _forgotten(reign: Status, status: Status) -> Symptom:
    """Return the symptom of a node that reports a term below one in which it was the leader."""
    before, after = seconds(reign.end_ns, status.end_ns)
    seen = f"{status.node} led term {reign.term} at {before}, and reported term {status.term} at {after}"
    summary = f"{seen}: a node must have stored a term in which it led"
    return Symptom(
        seen,
        Finding("term went back", summary, events_of(reign, status)),
        kinds=(SymptomKind.FORGOTTEN_TERM,),
        nodes=(status.node,),
        begin_ns=reign.begin_ns,
        end_ns=status.end_ns,
    )
