"""The checker of the nodes' logs: no panic, no fatal error, no alarm of corruption."""

from __future__ import annotations

from collections import defaultdict

import msgspec

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.effects import Effect
from kingslayer.history import History
from kingslayer.op import LOG, Op
from kingslayer.verdict import Verdict


class _Line(msgspec.Struct):
    """The value of an event `log`."""

    log: str
    pattern: str
    line: str


class LogPatterns:
    """No node logs a line that its system never writes while it is healthy, whatever the faults.

    Detects: the lines that the system's log_patterns match, such as "panic". The anomaly's kind is the pattern's name.

    Cannot detect: what the server does not log; lines more than a few megabytes before the end of a log.

    Cost: one pass over the events that are not clients'.

    Why it is sound: the checker only repeats what the server wrote, and a system names no pattern that a fault
    explains. A killed server writes nothing about it. Nodes whose files a fault damaged are left out, because a server
    is right to refuse damaged files.
    """

    name = "log patterns"

    def check(self, history: History) -> Verdict:
        """Report the first line of each node and pattern.

        Raises:
            HistoryError: an event is not a line of a log.
        """
        lines: dict[tuple[str, str], list[Op]] = defaultdict(list)
        damages = [fault for fault in history.faults if fault.has(Effect.DAMAGES_DATA)]
        for op in history.non_client_events:
            node = op.node or ""
            if op.f != LOG or any(damage.may_hit(node) for damage in damages):
                continue
            lines[node, history.value(op, _Line).pattern].append(op)
        return verdict_of(self.name, [_found(node, pattern, found) for (node, pattern), found in lines.items()])


def _found(node: str, pattern: str, found: list[Op]) -> Finding:
    first = found[0].value
    often = f" ({len(found)} such lines)" if len(found) > 1 else ""
    return Finding(pattern, f"{first['log']} of {node} says{often}: {first['line']}", found[:1])
