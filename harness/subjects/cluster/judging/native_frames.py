"""Reads the stack traces of native code: those of glibc, Redis, gdb, the sanitizers, glog, Rust and the JVM."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice
from typing import Final, NamedTuple

from kingslayer.harness.subjects.cluster.judging.stacks import GAP_LINES

FRAMES_MAX: Final = 3
"""How many frames identify a crash. The innermost one alone may be a helper in which many bugs end."""

_FORMATS: Final = (
    # glibc: ./server(apply+0x1d)[0x55d0], or ./server(+0x11a9)[0x55d0] without a symbol
    re.compile(r"\((?P<name>[\w.$@]*)(?P<offset>[+-](?:0x)?[0-9a-f]+)?\) ?\[0x[0-9a-f]+\]\s*$"),
    re.compile(r"(?P<name>)(?<=[^\s)])\[(?P<offset>0x[0-9a-f]+)\]\s*$"),
    # gdb and the sanitizers
    re.compile(r"^\s*#\d+ +0x[0-9a-f]+ +(?P<name>)\(\S+(?P<offset>\+0x[0-9a-f]+)\)"),
    re.compile(r"^\s*#\d+ +0x[0-9a-f]+ +(?:in )?(?:(?:void|bool|int|auto) )?(?P<name>[\w:~]*)"),
    re.compile(r"^\s*#\d+ +(?P<name>[\w:~]*)(?:<signal handler called>|\S* ?\(| \S+:\d+)"),
    # glog and Abseil
    re.compile(r"^\s+@ +0x[0-9a-f]+ +(?:\d+ +)?(?P<name>[\w:~]*)"),
    # Rust
    re.compile(r"^ +\d+: +(?:0x[0-9a-f]+ - )?<?(?P<name>\w+::.*?|\w+)(?:::h[0-9a-f]{16})?\s*$"),
    # the JVM's "problematic frame"
    re.compile(r"^# [CV] +\[\S+(?P<offset>\+0x[0-9a-f]+)\] *(?P<name>[\w:~]*)"),
)
_SOURCE_LINE: Final = re.compile(r"\s+at \S+:\d+")
_SYSTEM_LIBRARY: Final = re.compile(r"\b(lib(c|pthread|stdc\+\+|gcc_s|[atl]san|ubsan)|linux-vdso)[.-](so|\d)|sysdeps/")
_RUNTIME: Final = re.compile(
    r"""__|(std|core|alloc|google|absl)::|rust_
    | (_start|start_thread|clone3?|abort|raise|gsignal|pthread_kill|operator|free|(m|c|re)alloc)$
    | (mem|strn?)(cpy|move|set|cmp|len)$
    | .*(?i:assert|panic|backtrace|stack_?trace|crash_?report|(sig|signal|segv|crash|fault)_?handler)""",
    re.VERBOSE,
)
"""Matches the functions of runtimes, and those that report a crash."""
_CRASHED_THREAD: Final = re.compile(r"\d+ \S+ \*\s*$")
"""Redis prints the stack of each thread, and marks the one that has crashed."""


class _Frame(NamedTuple):
    """One frame. `name` is empty if the program has no symbol for it."""

    name: str
    offset: str
    is_of_system: bool

    @property
    def is_own(self) -> bool:
        return not self.is_of_system and not _RUNTIME.match(self.name)


class Stack(NamedTuple):
    """A stack trace, with the numbers of its first and last lines."""

    first: int
    last: int
    frames: tuple[_Frame, ...]

    def innermost(self) -> tuple[str, ...]:
        """Return the server's innermost functions. Without symbols, return their offsets, which hold for one build."""
        own = [frame for frame in self._below_handler() if frame.is_own]
        names = [frame.name.partition(".")[0] for frame in own if frame.name]  # gcc adds suffixes such as ".cold"
        if names in ([], ["main"]):
            names = [frame.name or frame.offset for frame in own]
        return tuple(dict.fromkeys(filter(None, names)))[:FRAMES_MAX]

    def _below_handler(self) -> Sequence[_Frame]:
        """Drop the frames of a signal handler. A frame of the system separates them from the code that crashed."""
        for position, frame in enumerate(self.frames):
            if frame.is_of_system:
                below = self.frames[position + 1 :]
                # The last frame is the program's entry point, which may have no symbol.
                has_server_below = any(other.is_own and (other.name or other is not below[-1]) for other in below)
                return below if has_server_below else self.frames[:position]
        return self.frames


def stack_after(lines: Sequence[str]) -> Stack | None:
    """Return the stack trace that belongs to the message in the first line."""
    filled_lines = filter(str.strip, lines[1:])
    if not any(map(is_frame, islice(filled_lines, GAP_LINES + 1))):
        return None
    reports = _reports(_stacks(lines))
    return _of_crash(reports[0], lines) if reports else None


def last_stack(lines: Sequence[str]) -> Stack | None:
    """Return the stack trace of the last crash in a log."""
    reports = _reports(_stacks(lines))
    return _of_crash(reports[-1], lines) if reports else None


def is_frame(line: str) -> bool:
    """Return whether a line is a frame of native code."""
    return _frame_in(line) is not None


def _frame_in(line: str) -> _Frame | None:
    line = line.replace("(anonymous namespace)::", "")
    for pattern in _FORMATS:
        if match := pattern.search(line):
            is_of_system = "<signal handler called>" in line or bool(_SYSTEM_LIBRARY.search(line))
            return _Frame(match["name"], match.groupdict().get("offset") or "", is_of_system)
    return None


def _stacks(lines: Sequence[str]) -> list[Stack]:
    """Return each unbroken series of frames."""
    stacks: list[Stack] = []
    for number, line in enumerate(lines):
        frame = _frame_in(line)
        continues = bool(stacks) and stacks[-1].last == number - 1
        if frame and continues:
            stacks[-1] = Stack(stacks[-1].first, number, (*stacks[-1].frames, frame))
        elif frame:
            stacks.append(Stack(number, number, (frame,)))
        elif continues and _SOURCE_LINE.match(line):
            stacks[-1] = stacks[-1]._replace(last=number)

    # An ordinary line may end with an address, too.
    return [stack for stack in stacks if len(stack.frames) > 1 or stack.frames[0].name]


def _reports(stacks: Sequence[Stack]) -> list[list[Stack]]:
    """Group the traces that were printed together, such as those of all threads."""
    reports: list[list[Stack]] = []
    for stack in stacks:
        if reports and stack.first - reports[-1][-1].last <= GAP_LINES:
            reports[-1].append(stack)
        else:
            reports.append([stack])
    return reports


def _of_crash(report: Sequence[Stack], lines: Sequence[str]) -> Stack:
    """Return the trace of the thread that has crashed: the marked one, or else the first."""
    marked = [stack for stack in report if _CRASHED_THREAD.match(lines[stack.first - 1])]
    # Before its traces, Redis prints the frame of the instruction pointer alone.
    whole = [stack for stack in report if lines[stack.first - 1].strip() != "EIP:"]
    return (marked or whole or report)[0]
