"""Tells a server that has crashed while it booted from one that was started in the wrong way.

A server that lacks an argument, a variable or a module may exit, panic or raise an exception. That is a mistake of the
set-up, and ends the run with an error. Only an end that no such mistake explains is an anomaly.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.nodes import ServerEnd
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.log_patterns import KERNEL
from kingslayer.checkers.every_run.server_ends import EndedEvent, signal_of
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.child_crashes import ChildCrashes
from kingslayer.harness.cluster.evidence.logs import capped, search
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.notes import LogNotes
from kingslayer.history.causes import Cause
from kingslayer.history.op import ENDED, LOG
from kingslayer.platforms.signals import Signals
from kingslayer.workloads.scripts.times import now_s

_ROUNDING_S: Final = 1e-6
"""A simulated server may end at the very moment at which the boot begins."""
_OF_BUGS: Final = (Signals.SIGSEGV, Signals.SIGBUS, Signals.SIGFPE)
"""SIGILL is not among these signals: at a start, it means that the program was built for another CPU."""
_OF_MISSING_INPUT: Final = re.compile(
    r"\b(Import|ModuleNotFound|Key|Index|Type|Reference|NoMethod)Error\b|values to unpack|StopIteration"
    r"|index out of (range|bounds)|out of range|Option::unwrap|Can't locate|\bbadarg\b|std::(out_of_range|logic_error)"
    r"|(NullPointer|IndexOutOfBounds|NoSuchElement|NullReference|ArgumentNull|OutOfRange|KeyNotFound)Exception"
)
"""The programming errors that are also the usual way to fail for a missing argument, variable or module."""


class BootCrash(NamedTuple):
    """A crash during a boot, as an event at the time 0 of the history. `f` is ENDED for a server, and else LOG."""

    node: str
    f: str
    value: object


class CrashedAtBoot(ClusterError):
    """The error of a boot in which servers, their children or their threads have crashed.

    Attributes:
        logs: the folder with the logs of all nodes.
    """

    cause = Cause.BOOT_FAILED

    def __init__(self, error: HarnessError, crashes: Sequence[BootCrash], logs: Path) -> None:
        super().__init__(error.message, error.hint)
        self.crashes = crashes
        self.logs = logs


async def crashes_in_boot(cluster: Cluster, begin_s: float) -> list[BootCrash]:
    """Return the crashes in a failed boot that began at `begin_s`."""
    alarms = Alarms(cluster.system)
    crashes = []
    try:
        for service in cluster.services.values():
            if await service.state() == "dead":  # nobody promises to boot without the database
                return []
        for name, node in cluster.nodes.items():
            end = await _last_end(node, alarms, begin_s)
            if end and is_crash(end):
                crashes.append(BootCrash(name, ENDED, msgspec.to_builtins(end)))
            lines = await _crashes_inside(node, cluster.system.logs, alarms, begin_s, end)
            crashes += [BootCrash(name, LOG, line) for line in lines]
    except HarnessError:  # a machine has failed
        return []
    return crashes


async def _last_end(node: Node, alarms: Alarms, begin_s: float) -> EndedEvent | None:
    """Return the end that has left a node's server dead in this boot; None if there is none."""
    ends = await node.ends()
    if ends and _is_since(begin_s, ends[-1].ago_ns) and await node.state() == "dead":
        return alarms.explain(ends[-1], 0)
    return None


async def _crashes_inside(
    node: Node, logs: Sequence[str], alarms: Alarms, begin_s: float, end: EndedEvent | None
) -> list[dict[str, object]]:
    """Return the values of the events for a server's crashed children, and for the other bugs that its end follows."""
    # Only the servers on real nodes have children. All times count from now.
    watched = (await node.child_crashes()).crashes if isinstance(node, RemoteNode) else ()
    children = ChildCrashes([crash for crash in watched if _is_since(begin_s, crash.ago_ns)], 0, alarms)

    values = []
    for log in logs:
        for alarm in await _alarms_in(node, log, alarms, children):
            # A master exits when its worker has crashed, and a server may exit when one of its threads has.
            precedes_end = end is not None and not end.shortage and not alarm.signal and alarm.line != end.alarm
            if (alarm.child or precedes_end) and is_crash(_as_end(alarm)):
                values.append(alarm.value(log))

    for dated, alarm in await children.unlogged(node):
        output = await children.output_before(node, dated.time_ns)
        child_end = alarms.explain(ServerEnd(0, -alarm.signal, output=output), 0)
        if not alarm.is_excused and is_crash(child_end):
            values.append(alarm.value(KERNEL) | {"time_ns": 0})
    return values


async def _alarms_in(node: Node, log: str, alarms: Alarms, children: ChildCrashes) -> list[Alarm]:
    """Return the alarms of a log; none if it cannot be read, because the other crashes still count."""
    try:
        size = await node.size(log)
        ages = await node.arrivals(log) if isinstance(node, RemoteNode) else ()
        found = search(node, log, size, alarms, LogNotes(alarms, last_start=0))
        arrivals = [(offset, -ago_ns) for offset, ago_ns in ages]
        return await capped(children.matched(found, log, arrivals, size), borders=())
    except HarnessError:
        return []


def _is_since(begin_s: float, ago_ns: int) -> bool:
    return now_s() - ago_ns / 1e9 >= begin_s - _ROUNDING_S


def _as_end(alarm: Alarm) -> EndedEvent:
    """Return the end of the child or the thread that an alarm reports."""
    return EndedEvent(
        time_ns=0,
        born_ns=0,
        code=-alarm.signal,
        alarm=alarm.line,
        shortage=alarm.shortage,
        is_excused=alarm.is_excused,
    )


def is_crash(end: EndedEvent) -> bool:
    """Return whether the end of a server, or of its child, during a boot is its own bug."""
    if end.is_excused or end.shortage:
        return False
    if signal_of(end.code) in _OF_BUGS:
        return True
    if end.is_by_mistake:
        return not _OF_MISSING_INPUT.search(end.mistake or end.exception or end.alarm)
    # Some servers abort after they have said what is wrong with their settings.
    return signal_of(end.code) == Signals.SIGABRT and not (end.error or end.alarm)
