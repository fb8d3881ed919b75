"""Looks for crashes of servers that a test has booted by hand, outside of any run, and keeps their logs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import ServerEnd
from kingslayer.checkers.every_run.log_patterns import KERNEL, LoggedLine
from kingslayer.checkers.every_run.server_ends import BY_SIGNAL, CRASH, CRASH_SIGNALS
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.bugs.bug import AnomalyTraits
from kingslayer.harness.cluster.evidence.child_crashes import ChildCrashes
from kingslayer.harness.cluster.evidence.logs import search
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.notes import LogNotes
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.run import store as files
from kingslayer.harness.run.store import RunFolder
from kingslayer.platforms.signals import Signals
from kingslayer.promises.cluster import NO_CRASH
from kingslayer.text.quoting import file_name

FOLDER: Final = "cluster-logs"
LINE_CHARS_MAX: Final = 200
_FATAL_SIGNALS: Final = (*CRASH_SIGNALS, Signals.SIGABRT)


class Seen(NamedTuple):
    """An end of a server or an alarm. `anomaly` is None if it fails no test."""

    sentence: str
    anomaly: AnomalyTraits | None = None


class CrashWatch:
    """What has been seen on the servers.

    Attributes:
        test: the id of the test under whose name logs are saved.
        saved: the folders of saved logs.
    """

    def __init__(self, store: Path) -> None:
        self._store = store
        self._named: set[object] = set()
        self.test = ""
        self.saved: list[Path] = []
        self.seen: list[Seen] = []

    def leave(self, cluster: StandingCluster) -> None:
        """Look a last time, before a boot erases the logs."""
        self.look(cluster, saves_logs=True)
        self._named.clear()

    def look(self, cluster: StandingCluster | None, *, saves_logs: bool) -> None:
        """Note what is new on the servers. Their logs are also saved if there is something."""
        if cluster is None or not cluster.is_booted_by_hand:
            return
        count_before = len(self.seen)
        for name in cluster.nodes:
            with suppress(HarnessError, OSError):  # the test may have broken this machine
                cluster.wait(self._search(cluster, name))
        if saves_logs or len(self.seen) > count_before:
            with suppress(HarnessError, OSError):
                cluster.wait(self._save(cluster))

    async def _search(self, cluster: StandingCluster, name: str) -> None:
        node = cluster.nodes[name]
        alarms = Alarms(cluster.system)
        # Only the servers on real nodes have children. All times count from now.
        crashes = (await node.child_crashes()).crashes if isinstance(node, RemoteNode) else ()
        children = ChildCrashes(crashes, 0, alarms)

        for log in cluster.system.logs:
            size = await node.size(log)
            ages = await node.arrivals(log) if isinstance(node, RemoteNode) else ()
            found = search(node, log, size, alarms, LogNotes(alarms, last_start=0))
            async for alarm in children.matched(found, log, [(offset, -ago_ns) for offset, ago_ns in ages], size):
                if not (alarm.is_excused or alarm.is_bare):
                    self._note((name, log, alarm.at), _seen_alarm(name, log, alarm))
        for (_, crash), alarm in await children.unlogged(node):
            if not alarm.is_excused:
                self._note((name, crash.name, crash.lived_ns), _seen_alarm(name, KERNEL, alarm))
        for number, end in enumerate(await node.ends()):
            self._note((name, number), _seen_end(name, end, alarms))

    async def _save(self, cluster: StandingCluster) -> None:
        folder = RunFolder.create(self._store / FOLDER, file_name(self.test))
        self.saved.append(folder.path)
        for name, node in cluster.nodes.items():
            for log in cluster.system.logs:
                size = await node.size(log)
                folder.write(f"{name}/{Path(log).name}", await node.read(log, offset=max(0, size - files.LOG_BYTES)))

    def _note(self, identity: object, seen: Seen) -> None:
        """Note a crash, unless an earlier look at the same servers has had it."""
        if identity not in self._named:
            self._named.add(identity)
            self.seen.append(seen)


def _seen_alarm(node: str, log: str, alarm: Alarm) -> Seen:
    sentence = f"on {node}, {alarm.line}" if log == KERNEL else f"{node} logged {alarm.line[:LINE_CHARS_MAX]!r}"
    if alarm.shortage:  # the machine is to blame, as for a full disk
        return Seen(sentence)
    crash = msgspec.convert(alarm.value(log), LoggedLine).crash
    return Seen(sentence, AnomalyTraits(NO_CRASH.name, alarm.pattern, crash=crash, place=alarm.place))


def _seen_end(node: str, end: ServerEnd, alarms: Alarms) -> Seen:
    sentence = f"the server of {node} {how_ended(end.code)}"
    explained = alarms.explain(end, time_ns=0)
    is_fatal_signal = -end.code in _FATAL_SIGNALS or end.code - BY_SIGNAL in _FATAL_SIGNALS
    # The alarm before an end is judged in its place.
    if not is_fatal_signal or explained.is_excused or explained.alarm:
        return Seen(sentence)
    return Seen(sentence, AnomalyTraits(NO_CRASH.name, CRASH, crash=explained.crash))
