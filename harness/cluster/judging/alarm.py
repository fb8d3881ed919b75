"""One sign of a bug in a server's log."""

from __future__ import annotations

from typing import NamedTuple


class Alarm(NamedTuple):
    """A log message that indicates a bug, such as a panic or a failed assertion.

    Attributes:
        pattern: the name of the pattern that it matches.
        line: the message. A multi-line message is shortened to its first and last lines.
        at: the offset of its first line, in bytes.
        is_own: whether the pattern is one of the system's `log_patterns`.
        shortage: the environment error that the message mentions, such as "no space left"; "" if none.
        is_excused: whether the message matches `log_excuses`, the patterns that the system declares harmless.
        place: the function that panicked or failed its assertion; "" if the log has no stack trace.
        is_bare: whether the pattern needs a stack trace as a second sign, and none follows.
        trace, position: as in Crash.
        signal: the fatal signal that the line reports; 0 for any other alarm.
        child: the name of the server's child process that has crashed with it; "" if the kernel has reported none.
    """

    pattern: str
    line: str
    at: int
    is_own: bool
    shortage: str
    is_excused: bool
    place: str = ""
    is_bare: bool = False
    trace: tuple[str, ...] = ()
    position: str = ""
    signal: int = 0
    child: str = ""

    def value(self, log: str, offset: int = 0) -> dict[str, object]:
        """Return this log message as the value of a history event. `offset` is added to its position in the log."""
        value = self._asdict() | {"log": log, "at": offset + self.at}
        for optional in ("trace", "position", "signal", "child"):
            if not value[optional]:
                del value[optional]
        return value
