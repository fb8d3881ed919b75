"""The signature of a bug: the kind of its anomaly, what the server logged, and the faults that came before."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.harness.run.store import NODES
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.leaders import statuses
from kingslayer.history.onset import onset
from kingslayer.history.op import DIGEST, ENDED, INSTALLED, LOG, READY
from kingslayer.history.snapshot_lines import installs_in
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import RunConfig

READ_LAG_NS: Final = 1_000_000_000
"""The harness reads a line of a log at most this long after the server wrote it."""


class Signature(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The conditions by which an anomaly is attributed to a known bug. A match does not prove the cause.

    Attributes:
        kinds, workloads: the anomaly kinds and workloads that match. Empty matches all.
        except_checker: the anomalies of this checker do not match, for a kind that several checkers report.
        options: maps an option's name to a regular expression for its value. An unset option has the value "".
        logged: a regular expression that must occur in a server log line quoted by the anomaly.
        place: the function that panicked or failed its assertion.
        after: for each of these regular expressions, a fault with such a tag began before the anomaly. The tags of a
            fault are its family, its effects, and its parameters in the form "action=compact".
        on_node: those faults hit the node that the anomaly blames.
        in_order: on that node, they began in the order of `after`.
        snapshot_s: one of them began at most this long after that node had logged an installed snapshot.
        in_log: a regular expression that must match in the whole stored log of a node. It may span lines. With
            `on_node`, it must match on the blamed node. Snapshots that were logged before the match do not count.
        spreads: the damage can reach other nodes, so any node that matches `in_log` stands in for the blamed one.
        of_leader: a fault with a tag that matches this regular expression hit the leader, lasted for `least_s`, and was
            active at most `within_s` before the wrong answer. That leader must also match `in_log`.
        delay_s: the wrong answer came at least this long after that fault began.
        late_renewal: the witness has a renewal of a lock that returned after the time to live was over.
    """

    kinds: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    except_checker: str = ""
    options: dict[str, str] = {}
    logged: str = ""
    place: str = ""
    after: tuple[str, ...] = ()
    on_node: bool = False
    in_order: bool = False
    snapshot_s: float = 0.0
    in_log: str = ""
    spreads: bool = False
    of_leader: str = ""
    least_s: float = 0.0
    within_s: float = 0.0
    delay_s: float = 0.0
    late_renewal: bool = False

    def are_possible(self, config: RunConfig, tags: Collection[str]) -> bool:
        """Return whether a run could show this bug, judging by its workload, its options and its faults' `tags`."""
        return (
            (not self.workloads or config.workload in self.workloads)
            and all(re.fullmatch(value, str(config.options.get(name, ""))) for name, value in self.options.items())
            and all(has_tag(pattern, tags) for pattern in self.after)
        )

    def fit(self, anomaly: Anomaly, config: RunConfig, history: History) -> bool:
        """Return whether an anomaly meets all conditions of this signature, and so is attributed to the known bug."""
        if self.kinds and anomaly.kind not in self.kinds:
            return False
        if self.except_checker and anomaly.checker == self.except_checker:
            return False
        if self.place not in ("", anomaly.place):
            return False
        if self.logged and not any(re.search(self.logged, line) for line in _log_lines(anomaly, history)):
            return False
        return self._fit_earlier_events(anomaly, config, history)

    def _fit_earlier_events(self, anomaly: Anomaly, config: RunConfig, history: History) -> bool:
        """Return whether the settings, faults, logs and renewals that led to an anomaly meet this signature."""
        if not self.are_possible(config, tags_before(anomaly, history)):
            return False
        if self.on_node and not self._follows_faults_on_node(anomaly, history):
            return False
        if self.in_log and not _logs_before(self.in_log, history):
            return False
        if self.of_leader and not self._follows_fault_of_leader(anomaly, history):
            return False
        return not self.late_renewal or _has_late_renewal(anomaly, history)

    def _follows_faults_on_node(self, anomaly: Anomaly, history: History) -> bool:
        """Return whether the faults of `after` hit one blamed node, which also meets `in_log` and `snapshot_s`."""
        logs_before_match = _logs_before(self.in_log, history) if self.in_log else {}
        blamed_nodes = logs_before_match if self.spreads else _suspects(anomaly, history)
        for node in blamed_nodes:
            if self.in_log and node not in logs_before_match:
                continue
            faults = [fault for fault in _faults_before(anomaly, history) if fault.may_hit(node)]
            if self.snapshot_s:
                installs_ns = _install_times(history, node, skipped=installs_in(logs_before_match.get(node, "")))
                faults = [fault for fault in faults if any(self._is_just_before(ns, fault) for ns in installs_ns)]
            if self._matches_after(faults):
                return True
        return False

    def _matches_after(self, faults: list[FaultWindow]) -> bool:
        """Return whether each pattern of `after` has one of these faults, in the right order if that matters."""
        since_ns = -1
        for pattern in self.after:
            times = [
                fault.inject_ns for fault in faults if fault.inject_ns > since_ns and has_tag(pattern, _tags(fault))
            ]
            if not times:
                return False
            if self.in_order:
                since_ns = min(times)
        return True

    def _is_just_before(self, read_ns: int, fault: FaultWindow) -> bool:
        """Return whether a line was logged just before a fault struck. The harness may have read it only afterwards."""
        return fault.inject_ns - self.snapshot_s * 1e9 <= read_ns <= (fault.active_ns or fault.inject_ns) + READ_LAG_NS

    def _follows_fault_of_leader(self, anomaly: Anomaly, history: History) -> bool:
        """Return whether a fault that matches `of_leader` hit the leader long enough, shortly before the anomaly."""
        answer = onset(anomaly, history)
        matching_nodes = _logs_before(self.in_log, history).keys() if self.in_log else None
        for fault in (fault for fault in history.faults if has_tag(self.of_leader, _tags(fault))):
            end_ns = fault.end_ns or answer.wrong_ns
            is_long_enough = fault.inject_ns + self.least_s * 1e9 <= min(end_ns, answer.wrong_ns)
            is_in_time = fault.inject_ns + self.delay_s * 1e9 <= answer.wrong_ns <= end_ns + self.within_s * 1e9
            if not (is_long_enough and is_in_time):
                continue
            leaders = _leaders_hit(fault, end_ns, history)
            if matching_nodes is not None:
                leaders &= matching_nodes
            if leaders:
                return True
        return False


def _suspects(anomaly: Anomaly, history: History) -> set[str]:
    """Return the nodes of an anomaly's witness. Of replicas that differ, those in the majority are left out."""
    events = [history.events[index] for index in anomaly.witness if 0 <= index < len(history.events)]
    votes = Counter(op.value["digest"] for op in events if op.f == DIGEST)
    suspicious = (op for op in events if op.f != DIGEST or 2 * votes[op.value["digest"]] <= votes.total())
    return {op.node for op in suspicious if op.node}


def _leaders_hit(fault: FaultWindow, end_ns: int, history: History) -> set[str]:
    """Return a fault's targets that reported themselves as leader at its start or while it lasted."""
    reported = statuses(history)
    before = {status.node: status for status in reported if status.end_ns <= fault.inject_ns}
    during = (status for status in reported if fault.inject_ns < status.end_ns <= end_ns)
    leaders = {status.node for status in (*before.values(), *during) if status.role == "leader"}
    return leaders.intersection(fault.nodes_hit({status.node for status in reported}))


def _has_late_renewal(anomaly: Anomaly, history: History) -> bool:
    """Return whether the witness has a renewal that returned more than a TTL after the previous renewal began."""
    key_holds = (hold for held in holds(history, LOCKS).values() for hold in held if hold.key == anomaly.key)
    return any(
        later.invocation.index in anomaly.witness and later.end_ns > earlier.begin_ns + hold.ttl_ns
        for hold in key_holds
        for earlier, later in pairwise(hold.renewals)
    )


def _log_lines(anomaly: Anomaly, history: History) -> Iterator[str]:
    """Yield the server log lines that are part of an anomaly's evidence."""
    if anomaly.logged:
        yield anomaly.logged
    for op in (history.events[at] for at in anomaly.witness if 0 <= at < len(history.events)):
        if op.f == LOG and isinstance(op.value, dict):
            yield str(op.value.get("line"))
        elif op.f in (READY, ENDED) and isinstance(op.value, dict):
            yield from map(str, op.value.get("log", ()))


def _logs_before(pattern: str, history: History) -> dict[str, str]:
    """Map each node in whose stored log a regular expression matches to the text before the first match."""
    logs = Path(history.source).parent.glob(f"{NODES}/*/*.log")
    matches = ((path.parent.name, re.search(pattern, path.read_text(errors="replace"))) for path in logs)
    return {node: match.string[: match.start()] for node, match in matches if match}


def _install_times(history: History, node: str, skipped: int) -> list[int]:
    """Return when the harness read a node's lines about installed snapshots, except for the first `skipped` lines."""
    log_reads = [op for op in history.non_client_events if (op.f, op.node) == (INSTALLED, node)]
    # The value of each event is the number of new lines about snapshots.
    installs_so_far = accumulate(op.value for op in log_reads)
    return [op.time for op, total in zip(log_reads, installs_so_far, strict=True) if total > skipped]


def has_tag(pattern: str, tags: Iterable[str]) -> bool:
    """Return whether a regular expression matches the whole of any tag."""
    return any(re.fullmatch(pattern, tag) for tag in tags)


def tags_before(anomaly: Anomaly, history: History) -> set[str]:
    """Return labels for the faults that began before an anomaly's last event.

    A fault's labels, or tags, are its family, its effects, and its parameters in the form "action=compact".
    """
    return {tag for fault in _faults_before(anomaly, history) for tag in _tags(fault)}


def _faults_before(anomaly: Anomaly, history: History) -> list[FaultWindow]:
    """Return the faults that began before the last event of an anomaly's witness; all faults if it has no witness."""
    events = history.events
    end_ns = max((events[at].time for at in anomaly.witness if 0 <= at < len(events)), default=None)
    return [fault for fault in history.faults if end_ns is None or fault.inject_ns <= end_ns]


def _tags(fault: FaultWindow) -> list[str]:
    params = (f"{name}={value}" for name, value in fault.params.items() if isinstance(value, str))
    return [fault.kind, *(effect.value for effect in Effect if fault.has(effect)), *params]
