"""The identity of an anomaly: what stays the same when one bug shows again, in another run or on another node."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from kingslayer.history.history import History
from kingslayer.history.op import LOG
from kingslayer.history.verdict import Anomaly

MESSAGE_CHARS_MAX: Final = 120
_OF_JSON: Final = re.compile(r'"(?:msg|message)": ?"((?:[^"\\]|\\.)*)"')
_VARYING: Final = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*')|\w*\d(?:[\w.:/-]*\w)?|\b[a-f]{8,}\b""")
"""Matches the parts of a log line that vary between runs: quoted names, and words with digits."""
_SPECIAL: Final = re.compile(r"[\\.^$*+?{}\[\]|()]")
"""The metacharacters of regular expressions. `re.escape` also escapes spaces, which is hard to read."""
_MONTH: Final = re.compile(r"(?<=# )(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) (?=#)")


class Identity(NamedTuple):
    """The key for deduplicating anomalies: the kind and, for an error in a server's log, its message and function.

    Attributes:
        message: the log message, with its variable parts replaced by "#".
        place: the function that panicked or failed its assertion.
    """

    kind: str
    message: str = ""
    place: str = ""

    def matches(self, other: Identity) -> bool:
        """Return whether both may be the same anomaly. An empty field matches any value."""
        return all(mine == theirs or not (mine and theirs) for mine, theirs in zip(self, other, strict=True))

    def pattern(self) -> str:
        """Return a regular expression for this log message, in which each variable part ("#") matches anything."""
        return ".*".join(_SPECIAL.sub(r"\\\g<0>", part) for part in self.message.strip("# ").split("#"))

    def __str__(self) -> str:
        """Return a label such as "panic in backend.(*backend).defrag"."""
        if self.place:
            return f"{self.kind} in {self.place}"
        return f"{self.kind} ({self.message})" if self.message else self.kind


def identity_of(anomaly: Anomaly, history: History | None = None) -> Identity:
    """Return the key by which an anomaly is deduplicated: its kind, normalized log message and function.

    Args:
        history: needed only for verdicts from before 0.3.0, whose anomalies lack their log messages.
    """
    logged = anomaly.logged or (_quoted(anomaly, history) if history else "")
    return Identity(anomaly.kind, _normalized(logged), anomaly.place or "")


def _quoted(anomaly: Anomaly, history: History) -> str:
    events = (history.events[at] for at in anomaly.witness if 0 <= at < len(history.events))
    return next((str(op.value.get("line", "")) for op in events if op.f == LOG and isinstance(op.value, dict)), "")


def _normalized(line: str) -> str:
    """Normalize a log line: replace times, numbers and quoted names by "#"."""
    message = found[1] if (found := _OF_JSON.search(line)) else line
    return _MONTH.sub("", _VARYING.sub("#", message))[:MESSAGE_CHARS_MAX]
