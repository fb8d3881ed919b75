"""Finds signs of bugs ("alarms") in server logs: panics, failed assertions, fatal signals and sanitizer reports.

A stack trace alone is not an alarm. Servers log handled exceptions, Go and Java print all stacks on SIGQUIT,
and Python prints a traceback on SIGINT. So each default pattern is a message that a runtime reserves for a bug.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from typing import Final

from kingslayer.api.errors import ContractError
from kingslayer.api.nodes import ChildCrash, ServerEnd
from kingslayer.api.protocols import HasLogPatterns
from kingslayer.api.system_info import info_of
from kingslayer.checkers.every_run.log_patterns import DATA_RACE
from kingslayer.checkers.every_run.server_ends import BY_SIGNAL, CRASH, CRASH_SIGNALS, EndedEvent
from kingslayer.checkers.words import how_ended
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.fatal_signals import signals_in
from kingslayer.harness.cluster.judging.last_error import LastError, last_error
from kingslayer.harness.cluster.judging.python_alarms import bugs_in
from kingslayer.harness.cluster.judging.stacks import (
    COLOUR,
    FRAMES_MAX,
    LINE_CHARS_MAX,
    TRACE_BYTES,
    asserting_function,
    origin_after,
    without_frames,
)
from kingslayer.harness.cluster.judging.survival import survived_by, without_reports

LAST_LINES: Final = 5
"""How many of its last log lines are quoted for a server that has ended."""
FAILED_ASSERTION: Final = "failed assertion"
NAME_CHARS_MAX: Final = 15
"""The length at which Linux cuts the name of a process."""

_JAVA_BUGS: Final = (
    r"NullPointer|IllegalState|\w*IndexOutOfBounds|ClassCast|Arithmetic|ConcurrentModification|NoSuchElement|"
    "NegativeArraySize|IllegalMonitorState|ArrayStore|EmptyStack"
)

DEFAULTS: Final = {
    "panic": (
        r"\npanic: ",  # Go
        r"\nfatal error: ",
        r": panic serving ",  # Go's HTTP server survives the panic of a handler
        r"panicked at \S+\.rs:\d+:\d+(:\r?\n.*)?",  # Rust; the message is in the next line
        r"panicked at '(.*\n){0,3}?.*?'[,:] \S+\.rs:\d+",  # Rust before 1.73, and the crate log-panics
        r"\nfatal runtime error: ",
        r"\nterminate called (after throwing .*(\n +what\(\).*)?|without an active exception)",  # C++
        r"terminating (due to|with) uncaught exception",
        r"\n\*\*\* (stack smashing|buffer overflow) detected \*\*\*",  # glibc
        r"\n((free|malloc|realloc|munmap_chunk)\(\): (invalid|corrupted|double|unaligned)|double free or corruption)",
        r"\n# A fatal error has been detected by the Java Runtime Environment",
        rf'Exception in thread ".*" java\.\w+\.(({_JAVA_BUGS})Exception|StackOverflowError)',
        r"\nFatal Python error: ",
        r"\n# Fatal error in .*, line \d+(\r?\n# .+)?",  # V8; the message is in the next line
    ),
    FAILED_ASSERTION: (
        r": Assertion [`'].*' failed",  # glibc and libstdc++
        r"\nAssertion failed: .* \(.*: \d+\)",  # musl
        r"\] Check failed: ",  # glog and Abseil
        r"=== ASSERTION FAILED ===(\n.*)?",  # Redis and its forks
        r"java\.lang\.AssertionError(:|\r?\n)",
    ),
    "sanitizer report": (
        r"==(ERROR|WARNING): \w+Sanitizer: (?!failed to|ASan|data race)",
        r"WARNING: ThreadSanitizer: (?!data race)",
        r": runtime error: ",  # UndefinedBehaviorSanitizer
    ),
    DATA_RACE: (r"\nWARNING: DATA RACE", r"WARNING: ThreadSanitizer: data race"),
}
"""The default log patterns by anomaly kind. For speed, each begins with a literal, and has a newline for `^`."""

_PRECEDED_BY: Final = {
    r"\] Check failed: ": re.compile(rb"\.(cc|cpp|cxx|c|cu|h|hh|hpp|inc|inl|mm):\d+\)?\Z"),
    r": runtime error: ": re.compile(rb"(?<![\w.+-])(?![\w.+-]*\.go:)[A-Za-z_][\w.+-]*(?<!T\d\d):\d+:\d+\Z"),
}
"""Patterns that count only after a source location, because ordinary log lines also match them."""

_OF_GO: Final = (r"\npanic: ", r"\nfatal error: ")
"""Patterns that any program may log. Go follows them with a stack trace."""
_GO_STACK: Final = re.compile(rb"\n(goroutine \d+ .*\[|runtime stack:)")
STACK_BYTES: Final = 16 << 10
"""How far after such a line its stack trace may begin."""

_BUSY_PORT: Final = re.compile("address (already )?in use|E?ADDR_?INUSE", re.IGNORECASE)
SHORTAGE: Final = re.compile(
    "no space left|quota exceeded|read-only file ?system|input/output error|too many open files|"
    r"cannot allocate memory|(?<![\w+-])(out.?of.?memory(Error)?|MemoryError)(?![\w=-])|"
    f"bad_alloc|newosproc|{_BUSY_PORT.pattern}",
    re.IGNORECASE,
)
"""Matches errors of the environment, such as a full disk, lack of memory or a port in use."""

_RUST_HEADER: Final = "stack backtrace:"


class Alarms:
    """Searches server logs for panics, failed assertions and other signs of bugs.

    A system can add patterns with `log_patterns`, and declare messages harmless with `log_excuses`.

    Raises:
        ContractError: a pattern of the system is not a regular expression, or another declaration is wrong.
    """

    def __init__(self, system: object) -> None:
        info = info_of(system)
        own = system.log_patterns if isinstance(system, HasLogPatterns) else {}
        self._own = dict(zip(own, _compiled(own.values(), "log_patterns"), strict=True))
        self._excuses = _compiled(info.log_excuses, "log_excuses")
        self._by_design = info.stops_by_design
        if not isinstance(self._by_design, bool | list | tuple | set | frozenset | range):
            raise ContractError(
                f"the system's `stops_by_design` is {self._by_design!r}, which is not a valid value",
                "give True, or the exit codes with which the server stops on purpose, such as (3,)",
            )

        self._children = info.children_may_crash
        if isinstance(self._children, str) or not isinstance(self._children, Iterable):
            raise ContractError(
                f"the system's `children_may_crash` is {self._children!r}, but must be a list",
                'give the names of the processes, such as ("ffmpeg",)',
            )

    def may_crash(self, child: str) -> bool:
        """Return whether `children_may_crash` names a process. The kernel keeps only the start of a long name."""
        return any(fnmatchcase(child, name) or child == name[:NAME_CHARS_MAX] for name in self._children)

    def excuses(self, text: str) -> bool:
        """Return whether any line matches `log_excuses`, the patterns that the system declares harmless."""
        return any(pattern.search(line) for pattern in self._excuses for line in text.splitlines())

    def find(self, log: bytes) -> list[Alarm]:
        """Return the panics, failed assertions and other signs of bugs in a log, in order, at most one per line."""
        by_offset = {alarm.at: alarm for alarm in (*self._signal_alarms(log), *self._default_alarms(log))}
        by_offset |= {alarm.at: alarm for alarm in self._own_alarms(log)}  # on the same line, the system's pattern wins
        alarms = [by_offset[offset] for offset in sorted(by_offset)]
        return [_located(alarm, log) for alarm in alarms]

    def explain(self, end: ServerEnd, time_ns: int) -> EndedEvent:
        """Describe a server's exit: its last log lines, its last alarm or error, and whether it was by design."""
        lines = last_lines(end.output)
        # The exit code says more than a line about a signal does.
        alarms = [alarm for alarm in self.find(end.output.encode()) if not alarm.signal]
        # An alarm that the server has survived is a bug of its own, and says nothing about this end.
        survived = survived_by(end.code, end.output.encode(), alarms)
        output = without_reports(end.output.encode(), survived).decode(errors="replace")
        alarm = next((alarm for alarm in reversed(alarms) if alarm not in survived), None)

        # `stops_by_design` is True if the server may always stop itself, or else lists the allowed exit codes.
        is_listed = not isinstance(self._by_design, bool) and end.code in self._by_design
        code = end.code
        # A start script reports signal N as the code 128 + N. Turn that into -N, as for a server without a script.
        if code - BY_SIGNAL in CRASH_SIGNALS and not is_listed:
            code = BY_SIGNAL - code

        is_by_design = is_listed or self._by_design is True
        is_excused = is_by_design or self.excuses("\n".join(lines)) or (alarm is not None and alarm.is_excused)
        may_be_deliberate = code >= 0 or code == -signal.SIGABRT  # nobody plans a SIGSEGV

        has_cause = alarm or end.exception
        error = LastError()
        if not alarm:
            error = last_error(COLOUR.sub("", output).splitlines(), is_by_signal=not 0 <= code < BY_SIGNAL)
        return EndedEvent(
            time_ns=time_ns,
            code=end.code,
            exception=end.exception,
            born_ns=time_ns - end.lived_ns,
            log=last_lines(output),
            alarm=alarm.line if alarm else "",
            shortage=shortage("\n".join((*lines, alarm.line if alarm else ""))),
            is_excused=is_excused and may_be_deliberate,
            error=None if has_cause else error.line,
            place=error.origin.place,
            error_trace=error.origin.trace,
            position=alarm.position if alarm else error.origin.position,
            trace=alarm.trace if alarm else error.frames,
            report=() if has_cause else error.report,
            mistake="" if has_cause else error.mistake,
        )

    def of_child(self, crash: ChildCrash, output: str) -> Alarm:
        """Return a child's crash as an alarm. `output` is what the server's processes printed just before it."""
        end = self.explain(ServerEnd(0, -crash.signal, output=output), 0)
        return Alarm(
            CRASH,
            f"the child process {crash.name} {how_ended(-crash.signal)}",
            0,
            is_own=False,
            shortage=end.shortage,
            is_excused=end.is_excused or self.may_crash(crash.name),
            trace=() if end.alarm else end.trace,  # the trace of an alarm may be that of another process
            signal=crash.signal,
            child=crash.name,
        )

    def _signal_alarms(self, log: bytes) -> Iterator[Alarm]:
        for at, line, number in signals_in(log):
            yield Alarm(CRASH, line, at, is_own=False, shortage="", is_excused=self.excuses(line), signal=number)

    def _default_alarms(self, log: bytes) -> Iterator[Alarm]:
        """Yield the alarms that any server can have: the matches of DEFAULTS, and Python's tracebacks of bugs."""
        # With this padding, the offset of the newline before a line is that line's offset in `log`.
        text = b"\n" + log + b"\n"
        for name, patterns in DEFAULTS.items():
            for pattern in patterns:
                yield from self._matches(name, pattern, text)

        for bug in bugs_in(text):
            name = FAILED_ASSERTION if bug.is_assertion else "panic"
            message = bug.text.decode(errors="replace")
            line = _short(message)
            yield Alarm(
                name,
                line,
                bug.at,
                is_own=False,
                shortage=shortage(line),
                is_excused=self.excuses(message),
                place=bug.place,
                trace=(bug.statement[:LINE_CHARS_MAX],) if bug.statement else (),
            )

    def _matches(self, name: str, pattern: str, text: bytes) -> Iterator[Alarm]:
        """Yield an alarm with the whole lines of each match of a default pattern. `text` is the padded log."""
        # Some patterns count only directly after a source location, because ordinary lines match them too.
        location = _PRECEDED_BY.get(pattern)
        for match in re.finditer(pattern.encode(), text):
            begin = text.rfind(b"\n", 0, match.start() + 1)
            end = text.find(b"\n", match.end() - 1)
            if location and not location.search(text, max(begin, match.start() - LINE_CHARS_MAX), match.start()):
                continue

            message = text[begin + 1 : end].decode(errors="replace")
            lacks_stack = pattern in _OF_GO and not _GO_STACK.search(text, end, end + STACK_BYTES)
            yield Alarm(
                name,
                _short(message),
                begin,
                is_own=False,
                shortage=shortage(message),
                is_excused=self.excuses(message),
                is_bare=lacks_stack,
            )

    def _own_alarms(self, log: bytes) -> Iterator[Alarm]:
        """Yield an alarm for each line that matches one of the system's `log_patterns`. The first pattern names it."""
        if not self._own:
            return
        offset = 0
        for raw in log.splitlines(keepends=True):
            line = raw.decode(errors="replace").rstrip("\r\n")
            name = next((name for name, pattern in self._own.items() if pattern.search(line)), None)
            if name is not None:
                yield Alarm(
                    name, line[:LINE_CHARS_MAX], offset, is_own=True, shortage="", is_excused=self.excuses(line)
                )
            offset += len(raw)


def _located(alarm: Alarm, log: bytes) -> Alarm:
    """Return an alarm with what the stack trace after it says."""
    if alarm.place:
        return alarm

    # An assertion is the same for each caller, and in each build. So only the name of its function counts.
    is_assertion = "assert" in f"{alarm.pattern} {alarm.line}".lower()
    text = log[alarm.at : alarm.at + TRACE_BYTES].decode(errors="replace")
    origin = origin_after(COLOUR.sub("", text).splitlines(), 1 if is_assertion else FRAMES_MAX)
    trace = tuple(name for name in origin.trace if not (is_assertion and "0x" in name))
    # A static or inlined function has no name in a trace, which then begins with a caller such as an event loop.
    if (function := asserting_function(alarm.line)) and function not in trace:
        trace = ()
    return alarm._replace(place=origin.place, trace=trace, position=origin.position)


def last_lines(log: str) -> tuple[str, ...]:
    """Return the last lines of a log, without blank lines and the frames that would displace a message."""
    lines = (line.strip()[:LINE_CHARS_MAX] for line in without_frames(log.splitlines(), "Java", "Rust"))
    return tuple(line for line in lines if any(map(str.isalnum, line)) and line != _RUST_HEADER)[-LAST_LINES:]


def _short(message: str) -> str:
    """Join the first and the last line of a message. They say what happened; the lines between are its stack."""
    first, *others = (line.strip() for line in message.split("\n"))
    return " ".join((first, *others[-1:]))[:LINE_CHARS_MAX]


def shortage(text: str) -> str:
    """Return the environment error that a string mentions, such as "no space left", or "".

    A busy port is the mildest error, so any other one takes precedence.
    """
    errors = (match[0] for match in SHORTAGE.finditer(text))
    return min(errors, key=lambda error: bool(_BUSY_PORT.match(error)), default="")


def _compiled(patterns: Iterable[str], name: str) -> list[re.Pattern[str]]:
    """Compile the patterns of the system's setting `name`, or raise a ContractError that names the setting."""
    if isinstance(patterns, str):  # each of its letters would be a pattern
        raise ContractError(
            f"the system's {name} is a single string, but must be a list", "give a list of regular expressions"
        )
    try:
        return [re.compile(pattern) for pattern in patterns]
    except (re.error, TypeError) as error:
        message = f"a pattern in the system's {name} is not a valid regular expression: {error}"
        raise ContractError(message, f"correct {name}") from error
