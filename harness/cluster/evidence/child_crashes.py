"""Turns the kernel's reports of crashed children into alarms, so that the same checker, excuses and marks apply.

If the server's log reports a crash too, that line is the alarm, because it says more. So one crash is one anomaly.
"""

from __future__ import annotations

import signal
from bisect import bisect_right
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import ChildCrash
from kingslayer.api.protocols import Node
from kingslayer.clusters.agent.processes import OUTPUT_BYTES
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.fatal_signals import is_faulthandler_report
from kingslayer.harness.cluster.judging.survival import announces_abort
from kingslayer.history.dated_log import Arrivals, arrival_ns
from kingslayer.units import SECOND_NS

NEAR_NS: Final = SECOND_NS
"""A log line may be about a crash if it arrives this close to it. The agent notices a crash within 0.2 s."""


class DatedCrash(NamedTuple):
    """A child's crash, with its time in the history."""

    time_ns: int
    crash: ChildCrash


class ChildCrashes:
    """The crashes of the children on one node.

    Args:
        now_ns: the time of the history at which the node has reported them.
    """

    def __init__(self, crashes: Sequence[ChildCrash], now_ns: int, alarms: Alarms) -> None:
        self._alarms = alarms
        self._unlogged = [DatedCrash(now_ns - crash.ago_ns, crash) for crash in crashes]
        self._output: tuple[str, Arrivals, int] = ("", (), 0)

    async def matched(
        self, found: AsyncIterator[Alarm], log: str, arrivals: Arrivals, size: int
    ) -> AsyncIterator[Alarm]:
        """Yield the alarms of a log. Each one that reports a child's crash gets that child's name."""
        if arrivals:  # only the server's output has them
            self._output = (log, arrivals, size)
        async for alarm in found:
            time_ns = arrival_ns(arrivals, alarm.at)
            dated = next((dated for dated in self._unlogged if _reports(alarm, time_ns, dated)), None)
            if dated is None:
                yield alarm
                continue

            self._unlogged.remove(dated)
            # A panic just before an abort may be that of another process, so no declaration covers it.
            names_signal = bool(alarm.signal) or is_faulthandler_report(alarm.line, dated.crash.signal)
            is_declared = names_signal and self._alarms.may_crash(dated.crash.name)
            yield alarm._replace(child=dated.crash.name, is_bare=False, is_excused=alarm.is_excused or is_declared)

    async def unlogged(self, node: Node) -> list[tuple[DatedCrash, Alarm]]:
        """Return an alarm for each crash that no line has reported. Call it after `matched`."""
        explained = []
        for dated in self._unlogged:
            output = await self.output_before(node, dated.time_ns)
            explained.append((dated, self._alarms.of_child(dated.crash, output)))
        return explained

    async def output_before(self, node: Node, time_ns: int) -> str:
        """Return what the server's processes have printed just before a crash."""
        log, arrivals, size = self._output
        end = _offset_at(arrivals, time_ns, size)
        begin = max(_offset_at(arrivals, time_ns - NEAR_NS, size), end - OUTPUT_BYTES)
        if begin < end:
            with suppress(HarnessError):  # the crash counts, even if its machine is gone by now
                return (await node.read(log, offset=begin, size=end - begin)).decode(errors="replace")
        return ""


def _offset_at(arrivals: Arrivals, time_ns: int, size: int) -> int:
    """Return how large a log was at some time."""
    count = bisect_right(arrivals, time_ns, key=lambda arrival: arrival[1])
    return arrivals[count][0] if count < len(arrivals) else size


def _reports(alarm: Alarm, time_ns: int | None, dated: DatedCrash) -> bool:
    """Return whether a log line is about a crash: it names the signal, or it announces an abort."""
    if time_ns is None or abs(time_ns - dated.time_ns) > NEAR_NS:
        return False
    if alarm.signal:
        return alarm.signal == dated.crash.signal
    if is_faulthandler_report(alarm.line, dated.crash.signal):
        return True
    return dated.crash.signal == signal.SIGABRT and announces_abort(alarm.line) and not alarm.is_bare
