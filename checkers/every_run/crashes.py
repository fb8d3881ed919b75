"""The identity of a crash: what stays the same in another run and another build, and differs for another crash."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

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
    """

    cause: str = ""
    trace: tuple[str, ...] = ()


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


def trace_text(trace: Sequence[str]) -> str:
    """Return a trace for a message, the innermost frame first."""
    return " < ".join(trace)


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
