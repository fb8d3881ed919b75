"""The identity of a crash: what stays the same in another run and another build, and differs for another crash."""

from __future__ import annotations

import re
import zlib
from collections.abc import Sequence
from typing import Final, NamedTuple

CAUSED_BY: Final = "caused by "
"""In a trace, this precedes the root cause of a wrapped exception."""
LINE_END_CHARS: Final = 120
"""A longer line of a crash's report is known by its two ends, and a checksum."""

_CONDITION: Final = re.compile(
    r"""[Aa]ssert(?:ion)?\ [`'"](?P<glibc>.*)[`'"]\ failed
    | '(?P<redis>.*)'\ is\ not\ true
    | Assertion\ failed:\ (?P<musl>.*)\ \(.*:\ \d+\)
    | Check\ failed:\ (?P<glog>.*?)\ \([^()]*\ vs\.\s
    | \.rs:\d+:\d+:\ assertion\ failed:\ (?P<rust>.*)
    | panicked\ at\ 'assertion\ failed:\ (?P<old_rust>[^`]*)',""",
    re.VERBOSE,
)
"""Matches the condition of an assertion. It is source code, so its numbers and strings do not vary."""
_JSON_MESSAGE: Final = re.compile(r'"(?:msg|message|err|error)": ?"((?:[^"\\]|\\.)*)"')
_QUOTED: Final = re.compile(r"""(?P<label>thread |msg=|panicked at )?(?<!\w)(?P<text>"[^"]*"|'[^']*')""")
_FOLDERS: Final = re.compile(r"(?<![\w.])/(?:[\w.@+-]+/)+")
_VARYING: Final = re.compile(
    r"""\b[0-9a-f]{8}-[0-9a-f-]{27} | -?\b\w*\d(?:[\w.:/-]*\w)? | \b[a-f]{8,}\b
    | \b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b""",
    re.VERBOSE,
)
_SEVERAL_BLANKS: Final = re.compile(r"#(?:[\s,]*#)+")


class Crash(NamedTuple):
    """What identifies a crash or an alarm.

    Attributes:
        cause: its assertion or its error, as `cause_in` returns it. For a plain exit, it begins with the exit code.
        trace: its innermost frames, or Python's `assert` statement. Empty if the log has neither.
        position: FILE:LINE:COLUMN of the code that failed, if the runtime names all three, as Rust and Node.js do.
        last_lines: without any frames, its last log lines as `report_in` returns them, and then its exit code.
    """

    cause: str = ""
    trace: tuple[str, ...] = ()
    position: str = ""
    last_lines: tuple[str, ...] = ()

    @classmethod
    def of_line(cls, line: str, trace: Sequence[str] = (), position: str = "") -> Crash:
        """Return the crash that a log line reports. An assertion's condition identifies it better than a position."""
        return cls(cause_in(line), tuple(trace), "" if _CONDITION.search(line) else position)

    def may_be_at_same_spot(self, other: Crash) -> bool:
        """Return whether the frames and the positions agree, as far as both crashes have them."""
        if any(mine != theirs for mine, theirs in zip(self.trace, other.trace, strict=False)):
            return False
        if not (self.position and other.position):
            return True

        # Each edit above a crash moves its line, but not its column. So the line counts only without frames, and the
        # column tells apart two crashes in one function. Node.js gives the functions of two files the same name.
        mine, theirs = (crash.position.rpartition("/")[2].split(":") for crash in (self, other))
        have_frames = self._names_function and other._names_function
        return (mine[0], mine[2:]) == (theirs[0], theirs[2:]) if have_frames else mine == theirs

    @property
    def _names_function(self) -> bool:
        """Whether the trace says where it happened. An optimized build may have inlined all functions into `main`."""
        return any(not name.endswith("::main") for name in self.trace)


def cause_in(line: str) -> str:
    """Return a log line with "#" in place of its times, numbers and quoted names. An assertion keeps its condition."""
    message = ": ".join(_JSON_MESSAGE.findall(line)) or line
    assertion = _CONDITION.search(message)
    if assertion:
        begin, end = assertion.span(assertion.lastgroup or 0)
        cause = _blanked(message[:begin]) + message[begin:end] + _blanked(message[end:])
    else:
        cause = _blanked(message)
    return " ".join(cause.split()).removeprefix("# ")


def without_numbers(line: str) -> str:
    """Return a log line with "#" in place of its times and numbers. Quoted names stay: they may be functions."""
    text = _VARYING.sub("#", _FOLDERS.sub("", line))
    return " ".join(_SEVERAL_BLANKS.sub("#", text).split())


def report_in(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the last lines of a crash in the form that stays the same in another run."""
    return tuple(_shortened(without_numbers(line)) for line in lines)


def report_text(lines: Sequence[str]) -> str:
    """Return the last lines of a crash for a message. Of many, the first or the last one has the error."""
    shown = [_shortened(line).strip("|+│ ") for line in lines]
    return " / ".join(shown) if len(shown) <= 3 else f"{shown[0]} … {shown[-1]}"


def _shortened(line: str) -> str:
    if len(line) <= 3 * LINE_END_CHARS:
        return line
    return f"{line[:LINE_END_CHARS]} [{zlib.crc32(line.encode(errors='replace')):08x}] {line[-LINE_END_CHARS:]}"


def trace_text(trace: Sequence[str]) -> str:
    """Return a trace for a message, the innermost frame first."""
    return " < ".join(trace).replace(f" < {CAUSED_BY}", f", {CAUSED_BY}")


def _blanked(text: str) -> str:
    text = _QUOTED.sub(_without_name, text)
    text = _FOLDERS.sub("", text)
    text = _VARYING.sub("#", text)
    return _SEVERAL_BLANKS.sub("#", text)


def _without_name(quoted: re.Match[str]) -> str:
    """Blank a quoted name, such as that of a key or a thread, but keep a quoted message."""
    if quoted["label"] == "thread ":
        return "thread #"
    is_message = quoted["label"] or " " in quoted["text"]
    return quoted[0] if is_message else "#"
