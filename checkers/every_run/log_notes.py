"""Messages in a server's log that prove no bug, but that a verdict quotes. ROWS lists them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec


class Row(NamedTuple):
    """One kind of such messages.

    Attributes:
        headers: the patterns of its first line. For speed, each begins with a literal.
        meaning: a sentence for the user.
        reason: if it is set, this must follow a header.
        stops_serving: the server's process may be unable to serve from then on.
    """

    headers: tuple[str, ...]
    meaning: str
    reason: str = ""
    stops_serving: bool = False

    def begins(self, line: str) -> bool:
        """Return whether a line has one of the headers."""
        return any(re.search(header, line) for header in self.headers)


ROWS: Final = (
    # These are no alarms: "let it crash" code answers a lost peer with a failed match, and its supervisor restarts it.
    Row(
        headers=(
            r"Error in process <",
            r"CRASH REPORT",
            r"crasher:",
            r"\*\* (Generic server|State machine) .* terminating",
            r"gen_(server|statem) .* terminated with reason",
            r"GenServer .* terminating",  # Elixir
            r"Task .* started from .* terminating",
            r"Process .*#PID<.* (raised an exception|terminating)",
        ),
        reason=(
            r"\b(bad(arg|arith|arity|fun|key|map|match|record|_return_value)|(function|case|if|try)_clause|undef)\b"
            r"|\bno (match of right hand|(function|case|try) clause matching|true branch found)"
            r"|\b(bad (argument|key|map|function)|undefined function|evaluating an arithmetic expression)\b"
            r"|\*\* \((Argument|Arithmetic|Bad\w+|\w+Clause|Key|Match|Runtime)Error\)"
            r"|\*\* \((UndefinedFunction|Protocol\.Undefined)Error\)"
        ),
        meaning=(
            "A process of Erlang died of what looks like a programming error. That is no proof of a bug, because a "
            "supervisor may restart it by design. To fail the run, add the line to `log_patterns`"
        ),
    ),
    Row(
        headers=(r"Exception ignored in thread started by(?!:? <function)",),  # `threading` starts a method
        meaning=(
            "That is the sign of CPython's bug 140746: if a new thread has no memory, `Thread.start` never returns, so "
            "a ThreadingHTTPServer or ThreadingTCPServer accepts no more connections. See `kingslayer docs findings`"
        ),
        stops_serving=True,
    ),
)


class LogNote(msgspec.Struct, omit_defaults=True):
    """A message of one of the ROWS.

    Attributes:
        line: its header and its reason.
        count: how many such messages the log has, apart from their numbers.
        is_of_last_start: the server wrote one of them after its last restart.
    """

    line: str
    count: int = 1
    is_of_last_start: bool = False

    def __str__(self) -> str:
        times = f" ({self.count} times)" if self.count > 1 else ""
        meaning = next((f". {row.meaning}" for row in ROWS if row.begins(self.line)), "")
        return f"{self.line}{times}{meaning}"


def why_not_serving(lines: Iterable[str]) -> str:
    """Return a sentence about a known reason why the process that wrote these lines does not serve; "" if none."""
    known = ((line, row) for line in lines for row in ROWS if row.stops_serving and row.begins(line))
    return next((f"Its log says: {line}. {row.meaning}" for line, row in known), "")
