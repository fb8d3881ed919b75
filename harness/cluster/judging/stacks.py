"""Reads the stack traces in a server's log. FORMATS has a row for each way to print a frame.

Users' marks store what this module returns. A trace may gain frames at its end; any other change breaks those marks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import Final, NamedTuple

from kingslayer.checkers.every_run.crashes import CAUSED_BY, cause_in

TRACE_BYTES: Final = 32 << 10
"""How many bytes after a message are searched for its stack trace. Java prints the cause after all other frames."""
LINE_CHARS_MAX: Final = 500
"""Longer log lines are cut, because they go into the history and into messages."""
GAP_LINES: Final = 6
"""The maximum number of lines between a message and its stack trace."""
FRAMES_MAX: Final = 3
"""How many frames identify a crash. The innermost one alone may be a helper in which many bugs end."""

COLOUR: Final = re.compile(r"\x1b\[[\d;]*m")

_NATIVE_HELPERS: Final = re.compile(
    r"""__|(std|core|alloc|google|absl)::|rust_
    | (_start|start_thread|clone3?|abort|raise|gsignal|pthread_kill|operator|free|(m|c|re)alloc)$
    | (mem|strn?)(cpy|move|set|cmp|len)$
    | .*(?i:assert|panic|backtrace|stack_?trace|crash_?report|(sig|signal|segv|crash|fault)_?handler)""",
    re.VERBOSE,
)
_HELPERS: Final = re.compile(
    r"(runtime|sync|log|java|jdk|sun|net/http)[./]|go\.uber\.org/zap|__|.*\.([Pp]anic|Fatal|[Mm]ust|[Aa]ssert)\w*$"
    r"|k8s\.io/klog|github\.com/golang/glog"
)
"""Both match the functions of runtimes, loggers and assertions, which report a crash but do not cause it."""
_SYSTEM_LIBRARY: Final = re.compile(
    r"\b(lib(c|pthread|stdc\+\+|gcc_s|[atl]san|ubsan)|linux-vdso)[.-](so|\d)|sysdeps/|<signal handler called>"
)
_CRASHED_THREAD: Final = re.compile(r"\d+ \S+ \*\s*$")
"""Redis prints the stack of each thread, and marks the one that has crashed."""
_ASSERTING_FUNCTION: Final = re.compile(
    r":\d+: (?P<glibc>\w+): Assertion [`']|^Assertion failed: .* \(\S+: (?P<musl>\w+): \d+\)"
)
_GOROUTINE: Final = re.compile(r"goroutine \d+ .*\[.*\]:$|created by \S+\.\S+( in goroutine \d+)?$")


class Format(NamedTuple):
    """How one runtime prints a stack trace.

    Attributes:
        frames: the patterns of a frame; the first that matches counts. All groups are optional. `name` is the function,
            and `offset` stands for it in a program without symbols. `place` is the frame as the key `place` of a mark
            has it, which also serves as the name. `position` is FILE:LINE:COLUMN. `cause` is the exception that the
            frames so far have wrapped.
        filler: matches the other lines inside a trace.
        next_line: the line after a frame must match this, because the frame alone looks like ordinary text.
        system: matches the line of a frame that is not the server's code.
        is_native: the frames are those of machine code, where a crash may come without any message.
        is_one_line: all frames are in one line.
    """

    frames: tuple[re.Pattern[str], ...]
    filler: re.Pattern[str] | None = None
    next_line: re.Pattern[str] | None = None
    system: re.Pattern[str] | None = None
    is_native: bool = False
    is_one_line: bool = False


def _patterns(*patterns: str) -> tuple[re.Pattern[str], ...]:
    return tuple(map(re.compile, patterns))


def _native(*frames: str) -> Format:
    return Format(_patterns(*frames), filler=re.compile(r"\s+at \S+:\d+"), system=_SYSTEM_LIBRARY, is_native=True)


_GO_FUNCTION: Final = r"(?P<place>[\w./-]+\.[\w.()*\[\]-]+)"
_SANITIZER_PLACE: Final = r"^(?=\s+#\d+ (?:0x\w+ in )?(?P<place>[\w:~]+)|)"
_RUST_NUMBER: Final = r"^ +\d+: +(?:0x[0-9a-f]+ - )?"
_NODE_POSITION: Final = r"(?P<position>[^()]+:\d+:\d+)"
_NODE_FUNCTION: Final = r"(?:\S*<anonymous>|\S+\._on[A-Z]\w+|(?P<place>(?:[gs]et )?[^\s(]+))(?: \[as \S+\])?"
"""A function without a name of its own gets none here, so its line identifies the crash."""

FORMATS: Final = {
    # ./server(apply+0x1d)[0x55d0], or ./server(+0x11a9)[0x55d0] without a symbol. Redis prints these, too.
    "glibc": _native(
        r"\((?P<name>[\w.$@]*)(?P<offset>[+-](?:0x)?[0-9a-f]+)?\) ?\[0x[0-9a-f]+\]\s*$",
        r"(?<=[^\s)])\[(?P<offset>0x[0-9a-f]+)\]\s*$",
    ),
    "gdb and the sanitizers": _native(
        r"^\s*#\d+ +0x[0-9a-f]+ +\(\S+(?P<offset>\+0x[0-9a-f]+)\)",
        _SANITIZER_PLACE + r"\s*#\d+ +0x[0-9a-f]+ +(?:in )?(?:(?:void|bool|int|auto) )?(?P<name>[\w:~]*)",
        _SANITIZER_PLACE + r"\s*#\d+ +(?P<name>[\w:~]*)(?:<signal handler called>|\S* ?\(| \S+:\d+)",
    ),
    "glog and Abseil": _native(r"^\s+@ +0x[0-9a-f]+ +(?:\d+ +)?(?P<name>[\w:~]*)"),
    "Rust": _native(
        _RUST_NUMBER + r"<?(?P<name>\w+::.*?|\w+)(?:::h[0-9a-f]{16})?\s*$",
        _RUST_NUMBER + r"<(?:unknown>|.*? as (?P<name>\w+::.*?)(?:::h[0-9a-f]{16})?)\s*$",  # <usize as core::…>::index
    ),
    "the JVM's problematic frame": _native(r"^# [CV] +\[\S+(?P<offset>\+0x[0-9a-f]+)\] *(?P<name>[\w:~]*)"),
    # The message of a panic names a file, with or without frames after it.
    "Rust's panic": Format(
        _patterns(r"(?:panicked at |'[,:] )(?P<position>(?P<place>\S+\.rs):\d+(?::\d+)?)(?P<name>)")
    ),
    "Go": Format(
        _patterns(r"^ {0,2}" + _GO_FUNCTION + r"\(.*\)$"),
        filler=re.compile(r"\s+\S+\.(go|s):\d+|panic\(|\.\.\.\d* ?\w* ?frames elided"),
        next_line=re.compile(r"\s+\S+\.go:\d+"),
    ),
    "Go's zap": Format(_patterns(r'(?:"stacktrace":"|\\n)' + _GO_FUNCTION + r"\\n\\t"), is_one_line=True),
    "Java": Format(
        _patterns(r"^\s+at (?:\S+/)?(?P<place>[\w$.<>]+)\(", r"^Caused by: (?P<cause>[\w$.]+(?::.*)?)$"),
        filler=re.compile(r"\s+(\.\.\. \d+ (more|common frames omitted)|Suppressed: |Caused by: )"),
    ),
    "Node.js": Format(
        _patterns(
            rf"^\s+at (?:async |new )?{_NODE_FUNCTION} \({_NODE_POSITION}\)",
            rf"^\s+at (?:async )?{_NODE_POSITION}(?: \{{)?$",
            r"^\s+\[cause\]: (?P<cause>.*)",
        ),
        filler=re.compile(r"\s+(at |\.\.\. \d+ lines matching|\w+: .*,$)"),
        system=re.compile(r"[ (](node:|internal/)|-wrapper:"),
    ),
    # Loggers such as pino and winston print the stack as one string.
    "Node.js in JSON": Format(
        _patterns(
            rf"\\n {{4}}at (?:async |new )?(?:{_NODE_FUNCTION} \()?"
            r"(?!node:|internal/)(?P<position>[^\s()\\]+:\d+:\d+)"
        ),
        is_one_line=True,
    ),
    "Python": Format(_patterns(r'File "(?:.*/)?(?P<file>.+)", line \d+, in (?P<function>\S+)')),
    "Python's faulthandler": Format(_patterns(r'^ +File "(?:.*/)?(?P<file>.+)", line \d+ in (?P<function>\S+)')),
}

_NATIVE: Final = tuple(row for row in FORMATS.values() if row.is_native)
_AFTER_MESSAGE: Final = tuple(row for name, row in FORMATS.items() if name != "Python")
"""Python prints its frames before the message, so those after a message belong to another one."""


class _Frame(NamedTuple):
    """One frame, with the groups of Format.frames. `is_own` says that it is in the server's code."""

    name: str
    offset: str
    place: str
    position: str
    cause: str
    is_of_system: bool
    is_own: bool


class Stack(NamedTuple):
    """An unbroken series of frames, with the numbers of its first and last lines."""

    first: int
    last: int
    frames: list[_Frame]
    format: Format

    def innermost(self, count: int = FRAMES_MAX) -> tuple[str, ...]:
        """Return the server's innermost functions, and then the root cause of a wrapped exception with its own."""
        if self.format.is_native:
            return self._native_names()[:count]

        causes = [number for number, frame in enumerate(self.frames) if frame.cause]
        if not causes:
            return _names(self.frames)[:count]
        root, *root_frames = self.frames[causes[-1] :]
        wrapper_names = _names(self.frames[: causes[0]])
        return (*wrapper_names[:count], CAUSED_BY + cause_in(root.cause), *_names(root_frames)[:count])

    def _native_names(self) -> tuple[str, ...]:
        """Return the server's functions. Without symbols, return their offsets, which hold for one build."""
        own = [frame for frame in self._below_handler() if frame.is_own]
        names = [frame.name.partition(".")[0] for frame in own if frame.name]  # gcc adds suffixes such as ".cold"
        if names in ([], ["main"]):
            names = [frame.name or frame.offset for frame in own]
        return tuple(dict.fromkeys(filter(None, names)))

    def _below_handler(self) -> Sequence[_Frame]:
        """Drop the frames of a signal handler. A frame of the system separates them from the code that crashed."""
        for number, frame in enumerate(self.frames):
            if frame.is_of_system:
                below = self.frames[number + 1 :]
                # The last frame is the program's entry point, which may have no symbol.
                has_server_below = any(other.is_own and (other.name or other is not below[-1]) for other in below)
                return below if has_server_below else self.frames[:number]
        return self.frames


class Origin(NamedTuple):
    """Where an error was raised, as far as the log says.

    Attributes:
        place: the function, or in Rust the file.
        trace, position: as in Crash.
    """

    place: str = ""
    trace: tuple[str, ...] = ()
    position: str = ""


def origin_after(lines: Sequence[str], frames_max: int = FRAMES_MAX) -> Origin:
    """Return where the error in the first line was raised, from the stack trace that follows it."""
    report = next(_reports(lines, _AFTER_MESSAGE, is_at_start=True), [])
    frames = [frame for stack in report for frame in stack.frames]
    place = next((frame.place for frame in frames if frame.place), "")
    position = next((frame.position for frame in frames if frame.position and frame.is_own), "")

    if native := [stack for stack in report if stack.format.is_native]:
        return Origin(place, _of_crash(native, lines).innermost(frames_max), position)
    # Go may begin with a stack that has only the runtime's frames.
    traces = (stack.innermost(frames_max) for stack in report)
    return Origin(place, next(filter(None, traces), ()), position)


def asserting_function(line: str) -> str:
    """Return the function that the message of a failed assertion names, as those of glibc and musl do; else ""."""
    match = _ASSERTING_FUNCTION.search(line)
    return match[match.lastgroup or 0] if match else ""


def last_native_stack(lines: Sequence[str]) -> Stack | None:
    """Return the native stack trace of the last crash in a log."""
    reports = list(_reports(lines, _NATIVE))
    return _of_crash(reports[-1], lines) if reports else None


def python_place(traceback: str) -> str:
    """Return the file and the function of a Python traceback's last frame; "" if it has none."""
    frames = [frame for line in traceback.splitlines() for frame in _frames_in(line, "", FORMATS["Python"])]
    return frames[-1].name if frames else ""


def is_frame(line: str, next_line: str) -> bool:
    """Return whether a line is a part of a trace that need not be indented: of native code, or of Go."""
    return bool(_GOROUTINE.match(line)) or any(_frames_in(line, next_line, row) for row in (*_NATIVE, FORMATS["Go"]))


def without_frames(lines: Sequence[str], *formats: str) -> list[str]:
    """Return the lines that are no part of a trace in one of these formats. The message of a cause stays."""
    rows = [FORMATS[name] for name in formats]

    def is_part(line: str, row: Format) -> bool:
        frames = _frames_in(line, "", row)
        return not frames[0].cause if frames else bool(row.filler and row.filler.match(line))

    return [line for line in lines if not any(is_part(line, row) for row in rows)]


def _names(frames: Sequence[_Frame]) -> tuple[str, ...]:
    """Return the server's functions; none if the innermost has no name, because its callers do not identify it."""
    own = [frame.name for frame in frames if frame.is_own]
    return tuple(dict.fromkeys(filter(None, own))) if own and own[0] else ()


def _frames_in(line: str, next_line: str, row: Format) -> list[_Frame]:
    if row.next_line and not row.next_line.match(next_line):
        return []
    if row.is_one_line:
        return [_frame(match, row) for pattern in row.frames for match in pattern.finditer(line)]

    line = line[:LINE_CHARS_MAX].replace("(anonymous namespace)::", "")
    match = next(filter(None, (pattern.search(line) for pattern in row.frames)), None)
    return [_frame(match, row)] if match else []


def _frame(match: re.Match[str], row: Format) -> _Frame:
    groups = match.groupdict("")
    place = f"{groups['file']}:{groups['function']}" if "file" in groups else groups.get("place", "")
    name = groups.get("name", place)
    is_of_system = bool(row.system and row.system.search(match.string))
    if row.is_native:
        is_helper = bool(_NATIVE_HELPERS.match(name))
    else:
        is_helper = bool(_HELPERS.match(name))
        name = _without_folders(name)

    is_place = not (_HELPERS.match(place) or (is_of_system and not row.is_native))
    return _Frame(
        name=name,
        offset=groups.get("offset", ""),
        place=_without_folders(place) if is_place else "",
        position=_without_folders(groups.get("position", "")),
        cause=groups.get("cause", ""),
        is_of_system=is_of_system,
        is_own=not (is_of_system or is_helper),
    )


def _without_folders(name: str) -> str:
    """Drop a file's folders or Go's import path. A Rust file keeps one folder, because many are called mod.rs."""
    kept_segments = 2 if name.partition(":")[0].endswith(".rs") else 1
    return "/".join(name.split("/")[-kept_segments:])


def _stacks(lines: Sequence[str], formats: Sequence[Format], *, is_at_start: bool) -> Iterator[Stack]:
    """Yield each unbroken series of frames. With `is_at_start`, stop at the first long gap after one."""
    stack = None
    for number, line in enumerate(lines):
        is_filler = stack and stack.last == number - 1 and stack.format.filler and stack.format.filler.match(line)
        if stack and is_filler and stack.format.is_native:  # Rust's source lines look like frames of Node.js
            stack = stack._replace(last=number)
            continue

        next_line = lines[number + 1] if number + 1 < len(lines) else ""
        row, frames = next(
            ((row, frames) for row in formats if (frames := _frames_in(line, next_line, row))), (None, [])
        )
        if number == 0:  # the message may itself be the cause of an earlier exception
            frames = [frame for frame in frames if not frame.cause]

        if row and frames:
            if stack and _continues(stack, number, row, frames[0]):
                stack.frames.extend(frames)
                stack = stack._replace(last=number)
                continue
            if stack:
                yield stack
            stack = Stack(number, number, frames, row)
        elif stack and is_filler:
            stack = stack._replace(last=number)
        elif stack and is_at_start and _is_trace(stack) and number - stack.last > 2 * GAP_LINES:
            break
    if stack:
        yield stack


def _continues(stack: Stack, number: int, row: Format, frame: _Frame) -> bool:
    """Return whether the frame in line `number` belongs to the stack before it."""
    if row is not stack.format and not (row.is_native and stack.format.is_native):
        return False
    # The message of a cause may have several lines, and other threads may log before it.
    is_at_cause = bool(frame.cause or stack.frames[-1].cause)
    return number - stack.last <= (GAP_LINES if is_at_cause else 1)


def _is_trace(stack: Stack) -> bool:
    """Return False for a single address, with which an ordinary line may end, too."""
    return not stack.format.is_native or len(stack.frames) > 1 or bool(stack.frames[0].name)


def _reports(lines: Sequence[str], formats: Sequence[Format], *, is_at_start: bool = False) -> Iterator[list[Stack]]:
    """Yield the groups of traces that were printed together, such as those of all threads.

    With `is_at_start`, yield nothing unless a frame closely follows the first line.
    """
    if is_at_start:
        filled = [*islice(filter(str.strip, lines), GAP_LINES + 3), ""]
        near = islice(pairwise(filled), GAP_LINES + 2)
        if not any(_frames_in(line, next_line, row) for line, next_line in near for row in formats):
            return

    report: list[Stack] = []
    for stack in filter(_is_trace, _stacks(lines, formats, is_at_start=is_at_start)):
        # The lines between a panic of Rust and its frames are the message, which may be longer.
        is_after_panic = bool(report) and report[-1].format is FORMATS["Rust's panic"]
        if report and stack.first - report[-1].last > GAP_LINES and not is_after_panic:
            yield report
            report = []
        report.append(stack)
    if report:
        yield report


def _of_crash(report: Sequence[Stack], lines: Sequence[str]) -> Stack:
    """Return the trace of the thread that has crashed: the marked one, or else the first."""
    marked = [stack for stack in report if _CRASHED_THREAD.match(lines[stack.first - 1])]
    # Before its traces, Redis prints the frame of the instruction pointer alone.
    whole = [stack for stack in report if lines[stack.first - 1].strip() != "EIP:"]
    return (marked or whole or report)[0]
