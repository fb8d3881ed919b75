"""Decides which node each client talks to. Clients begin spread over all nodes, and move for two reasons.

**Only the leader serves.** After the first NotLeader of a run, or once a node has
only ever replied with errors of unknown outcome, one client stays at each node. So a deposed leader is
still asked, and a new one is asked at once. The other clients look for the leader.

**A call keeps failing in the last phase.** Liveness is a promise of the cluster, so the client then tries the call on
every node. This needs no NotLeader.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import Indefinite, NotLeader, OpError
from kingslayer.history.op import UNANSWERED, Call, freeze

UNANSWERED_MAX: Final = 3
"""A client that is looking for the leader moves to another node after this many unanswered operations in a row."""
ERRORS_MAX: Final = 6
"""A node that has served nobody, and has replied with this many errors of unknown outcome, is taken for a follower."""
SKIPS_MAX: Final = 3
"""A worker has given up a failing call if it has only sent others for the recovery time limit, and more than this."""
UNSERVED_KEYS_MAX: Final = 1000
"""Limits the memory of a long run: each node keeps only the keys of its latest failures."""
EARLY_GRANTS_MAX: Final = 2000
"""Limits the memory of a long run without faults."""


class EarlyGrant(NamedTuple):
    """A lock or a leadership that a node granted before the first fault."""

    node: str
    key: str
    f: str


@dataclass(slots=True)
class Routes:
    """The routing state that all clients of a run share.

    Attributes:
        only_leader_serves: set when a node answers NotLeader, or fails a call for `bound_ns`.
        bound_ns: in the last phase, how long a call may fail before every node is asked. None before that phase.
        is_disturbed: whether the first fault has begun.
        early: by node, how many calls of each name it answered before the first fault. NotLeader is an answer.
        read: one of those calls that is a plain read.
        unserved: by node, a read of each key on which it has failed, and has served no read since, the latest last.
        fails_reads_early: the nodes that failed a plain read before the first fault, as a shard may for others' keys.
        done, done_early: by node, the operations that succeeded, and those that did before the first fault.
        erred_early: by node, the operations that got an error of unknown outcome before the first fault.
        exclusive_takes: the operations that ask for a lock or a leadership.
        early_grants: in the order of their answers.
        longest_ttl_s: the longest time to live that a successful call has asked for.
        worked: the last successful call of each operation.
        served, errors: how often each node has answered a call, and how often it replied with an unknown outcome.
        answering: the nodes that have answered any call in the last phase.
        on_answer: a callback `(node, operation name, succeeded)`, called after each success and each NotLeader reply.
    """

    nodes: Sequence[str]
    only_leader_serves: bool = False
    bound_ns: int | None = None
    is_disturbed: bool = False
    early: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    read: Call | None = None
    unserved: defaultdict[str, dict[Any, Call]] = field(default_factory=lambda: defaultdict(dict))
    fails_reads_early: set[str] = field(default_factory=set)
    done: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    done_early: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    erred_early: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    exclusive_takes: Collection[str] = ()
    early_grants: list[EarlyGrant] = field(default_factory=list)
    longest_ttl_s: float = 0.0
    worked: dict[str, Call] = field(default_factory=dict)
    served: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    answering: set[str] = field(default_factory=set)
    on_answer: Callable[[str, str, bool], None] | None = None

    @property
    def serving(self) -> Collection[str]:
        """The nodes that have answered a call. The last phase ignores earlier answers, as leaders have changed."""
        return self.served if self.bound_ns is None else self.answering

    def notify(self, node: str, call: Call, *, has_succeeded: bool) -> None:
        """Pass a success or a NotLeader on to `on_answer`, which guesses the leader from them."""
        if self.on_answer:
            self.on_answer(node, call.f, has_succeeded)

    def learn_from(self, node: str, call: Call, reason: BaseException | None) -> None:
        """Note a failed call, and whether it shows that only the leader serves."""
        if isinstance(reason, Indefinite) and not self.is_disturbed:
            self.erred_early[node].add(call.f)

        if isinstance(reason, NotLeader):
            self.only_leader_serves = True
            self.notify(node, call, has_succeeded=False)
        elif isinstance(reason, Indefinite) and node not in self.serving:
            # A node that has only ever returned errors may be a follower that does not say so.
            self.errors[node] += 1
            if self.errors[node] >= ERRORS_MAX:
                self.only_leader_serves = True

    def note_unserved(self, node: str, call: Call, reason: BaseException | None) -> None:
        """Note the key of a call that a node has not answered, so that the node is asked for it at the end."""
        is_read = _is_plain_read(call)
        is_last_phase = self.bound_ns is not None
        if not (self.is_disturbed or is_last_phase):
            if is_read and isinstance(reason, OpError):
                self.fails_reads_early.add(node)
            return

        is_suspect = is_read or (call.f in ("write", "cas") and call.key is not None)
        may_fail_by_design = node in self.fails_reads_early and not (is_read and is_last_phase)
        if may_fail_by_design or not is_suspect:
            return
        reads = self.unserved[node]
        key = freeze(call.key)
        reads.pop(key, None)
        reads[key] = Call("read", call.key)
        if len(reads) > UNSERVED_KEYS_MAX:
            del reads[next(iter(reads))]

    def succeeded(self, node: str, call: Call) -> None:
        """Note that a node has done what a call asked for."""
        self.answered(node, call)
        if self.unserved.get(node) and _is_plain_read(call):
            self.unserved[node].pop(freeze(call.key), None)
        self.done[node].add(call.f)
        self.worked[call.f] = call
        ttl_s = call.value.get("ttl_s") if isinstance(call.value, dict) else None
        if isinstance(ttl_s, int | float):
            self.longest_ttl_s = max(self.longest_ttl_s, ttl_s)

        is_before_last_phase = self.bound_ns is None
        if not self.is_disturbed and is_before_last_phase:
            self.done_early[node].add(call.f)
            if call.f in self.exclusive_takes and len(self.early_grants) < EARLY_GRANTS_MAX:
                self.early_grants.append(EarlyGrant(node, str(call.key), call.f))

    def answered(self, node: str, call: Call) -> None:
        """Note that a node has answered a call.

        After the last phase, these records decide which silent nodes are probed, and `read` is the probe's request.
        """
        if call.f in UNANSWERED:  # these may succeed without any answer of the node
            return
        self.served[node] += 1
        is_last_phase = self.bound_ns is not None
        if is_last_phase:
            self.answering.add(node)
        elif not self.is_disturbed:
            self.early[node][call.f] += 1
            if _is_plain_read(call):
                self.read = call


def _is_plain_read(call: Call) -> bool:
    return call.f == "read" and call.value is None


@dataclass(slots=True)
class _FailureStreak:
    """A call that keeps failing in the run's last phase.

    `failed_late` holds the nodes on which it still failed after the recovery time limit, `Routes.bound_ns`.
    `skips` counts the worker's other failures since the last try, which began at `tried_ns`.
    """

    key: Any
    since_ns: int
    tried_ns: int = 0
    skips: int = 0
    is_given_up: bool = False
    failed_late: set[str] = field(default_factory=set)


class Route:
    """Tracks which node one worker talks to, and moves it to another node after failures.

    Args:
        clients: how many workers the run has. At least half of them look for the leader.
    """

    def __init__(self, routes: Routes, number: int, clients: int) -> None:
        self.node = routes.nodes[number % len(routes.nodes)]
        self._routes = routes
        # The first workers stay at one node each, even if it is a follower.
        self._is_pinned = number < min(len(routes.nodes), clients // 2)
        self._followers: set[str] = set()  # the nodes that have answered NotLeader in this search
        self._unanswered_in_a_row = 0
        self._failing: dict[str, _FailureStreak] = {}  # by the name of the operation

    def is_overdue(self, now_ns: int) -> bool:
        """Return whether a call is still failing after the recovery time limit, and has nodes left to try."""
        bound_ns = self._routes.bound_ns or 0
        return self.is_undecided(begun_before_ns=now_ns - bound_ns + 1)  # + 1 includes a call just at the limit

    @property
    def is_stuck(self) -> bool:
        """Whether a call has failed on every node even after the recovery time limit, `Routes.bound_ns`."""
        return any(len(streak.failed_late) == len(self._routes.nodes) for streak in self._failing.values())

    @property
    def stays(self) -> bool:
        """Whether the worker is pinned to its node, even if that is a follower."""
        return self._is_pinned and not self.is_last_phase

    @property
    def is_last_phase(self) -> bool:
        """Whether the run's last phase has begun."""
        return self._routes.bound_ns is not None

    def is_undecided(self, begun_before_ns: int) -> bool:
        """Return whether a call that began to fail before this time is still failing, and has nodes left to try."""
        node_count = len(self._routes.nodes)
        active_streaks = (streak for streak in self._failing.values() if not streak.is_given_up)
        return any(
            streak.since_ns < begun_before_ns and len(streak.failed_late) < node_count for streak in active_streaks
        )

    def succeeded(self, call: Call) -> None:
        """Record a successful call, and reset the failure counts."""
        self._routes.succeeded(self.node, call)
        self._routes.notify(self.node, call, has_succeeded=True)
        self._unanswered_in_a_row = 0
        self._followers.clear()
        if self._failing:
            # A read that succeeds does not show that a write of the same key would, so that one stays failing.
            # Failures on other keys are forgotten: the worker has moved on from them.
            self._failing = {f: streak for f, streak in self._failing.items() if f != call.f and streak.key == call.key}

    def failed(self, call: Call, began_ns: int, reason: BaseException | None, *, answered: bool = False) -> bool:
        """Record a failed operation, and return whether the worker moved to another node.

        Args:
            began_ns: when the call was invoked.
            reason: what the client raised.
            answered: True if the node processed the request, as in a failed compare-and-set that returned the actual
                value.
        """
        routes = self._routes
        failed_node = self.node
        self._unanswered_in_a_row = 0 if answered else self._unanswered_in_a_row + 1
        if answered or isinstance(reason, NotLeader):
            routes.answered(failed_node, call)
        else:
            routes.note_unserved(failed_node, call, reason)
        routes.learn_from(failed_node, call, reason)

        # These operations keep failing on this key, but have not failed on this node after the recovery time limit.
        untried_here = {
            f for f, streak in self._failing.items() if streak.key == call.key and failed_node not in streak.failed_late
        }
        exhausted_nodes = self._failed_late(call, began_ns)
        if exhausted_nodes:
            # A healed node that keeps failing may be a follower that never says so. Let the other clients move, too.
            routes.only_leader_serves = True
            # If the worker alternates between failing operations, stay until each has tried this node. Otherwise one of
            # them may never reach it.
            others_must_try = untried_here > {call.f}
            if not others_must_try:
                self._move(reason.leader if isinstance(reason, NotLeader) else None, exhausted_nodes)
        elif routes.only_leader_serves and not self.stays:
            self._look_for_leader(reason)
        return self.node != failed_node

    def _look_for_leader(self, reason: BaseException | None) -> None:
        """Leave a node that is a follower, or that keeps failing."""
        if isinstance(reason, NotLeader):
            if len(self._followers) >= len(self._routes.nodes) - 1:
                self._followers.clear()  # each node has said no, but one may have been elected since
            self._followers.add(self.node)
            self._move(reason.leader, self._followers)
        elif self._unanswered_in_a_row >= UNANSWERED_MAX:
            self._followers.clear()
            self._move(None, {self.node})

    def _failed_late(self, call: Call, began_ns: int) -> set[str]:
        """Track a failure in the last phase.

        Return the nodes on which this call has failed after the recovery time limit, `Routes.bound_ns`.
        """
        if self._routes.bound_ns is None:
            return set()
        failing = self._failing.get(call.f)
        if failing is None or failing.key != call.key:
            failing = _FailureStreak(call.key, began_ns)
            self._failing[call.f] = failing
        failing.tried_ns = began_ns

        # The last phase must not wait for a call that the workload no longer sends.
        for streak in self._failing.values():
            streak.skips = 0 if streak is failing else streak.skips + 1
            streak.is_given_up = streak.skips > SKIPS_MAX and began_ns - streak.tried_ns > self._routes.bound_ns

        if began_ns - failing.since_ns >= self._routes.bound_ns:
            failing.failed_late.add(self.node)
        return failing.failed_late

    def _move(self, suggested: str | None, avoided: set[str]) -> None:
        """Move to the suggested leader, or else to the next node, without following redirect loops."""
        nodes = self._routes.nodes
        following = nodes.index(self.node) + 1
        ring = [*nodes[following:], *nodes[:following]]
        choices = [node for node in ring if node not in avoided] or ring
        self.node = suggested if suggested is not None and suggested in choices else choices[0]
        self._unanswered_in_a_row = 0
