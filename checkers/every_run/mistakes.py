"""Recognises the errors that a runtime reports for a mistake in a program. Nobody stops a server so on purpose.

An error that is not listed may be one of a store's client, such as a lost connection or a lock that is no longer owned.
"""

from __future__ import annotations

import re
from typing import Final

_PROGRAMMING_ERRORS: Final = (
    # Go
    r"runtime error: |interface conversion: |assignment to entry in nil map",
    r"^fatal error: (concurrent map|all goroutines|sync: |stack overflow|unexpected signal|fault$|checkptr)",
    r"(close of|send on) (closed|nil) channel|panic: sync: ",
    # Python, JavaScript and Ruby. Node.js also reports a failed `fetch` as a TypeError.
    r"(?<![\w.:])(Attribute|Key|Index|Name|UnboundLocal|ZeroDivision|Recursion|NotImplemented|Import|ModuleNotFound"
    r"|Reference|Range|NoMethod)Error\b",
    r"(?<![\w.:])TypeError\b(?!: (fetch failed|terminated))|Fatal Python error: (?!Aborted)",
    r"changed size during iteration|release unlocked lock|values to unpack|\.remove\(x\): x not in|InvalidStateError\b",
    r"^Stop(Async)?Iteration\b",
    # Perl
    r"Can't (call method|use an undefined value|locate object method)",
    # Java and .NET. Clients of stores throw IllegalStateException and IllegalMonitorStateException for a lost lock.
    r"\b(NullPointer|\w*IndexOutOfBounds|ClassCast|Arithmetic|ConcurrentModification|NegativeArraySize"
    r"|ArrayStore|EmptyStack|NullReference|ArgumentNull|(Index|Argument)OutOfRange|InvalidCast|KeyNotFound"
    r"|DivideByZero)Exception\b",
    r"NoSuchElementException(?!: (Unable to|Timeout|Pool ))",  # pools of connections throw it, too
    r"\bStackOverflowError\b|A fatal error has been detected by the Java Runtime",
    # Rust. `Result::unwrap` is not here: it is the usual way not to catch an error.
    r"Option::unwrap|index out of bounds|out of range for slice|attempt to [\w ]+ (with overflow|by zero)",
    r"entered unreachable code|not (yet )?implemented$|already (mutably )?borrowed|^fatal runtime error: ",
    # C and C++
    r"std::(out_of_range|logic_error|length_error|bad_(optional_access|variant_access|function_call|cast))",
    r"Sanitizer: |(stack smashing|buffer overflow) detected|double free|\w+\(\): (invalid|corrupted|unaligned)",
    # Erlang
    r"\b(badarg|badarith|badkey|badmap|function_clause)\b",
)
_FAILED_ASSERTIONS: Final = (
    r"AssertionError\b|\[ERR_ASSERTION\]|[\])] Check failed: |ASSERTION FAILED",
    r"""\b[Aa]ssert(ion)?( [`'"].*[`'"])? failed""",
)
_MISTAKE: Final = re.compile("|".join((*_PROGRAMMING_ERRORS, *_FAILED_ASSERTIONS)))
_FAILED_ASSERTION: Final = re.compile("|".join(_FAILED_ASSERTIONS))
_SEGFAULT: Final = re.compile(
    r"invalid memory address or nil pointer|Fatal Python error: (Segmentation fault|Floating)|Sanitizer: SEGV"
)


def is_failed_assertion(line: str) -> bool:
    """Return whether a log line reports a failed assertion."""
    return bool(_FAILED_ASSERTION.search(line))


def is_segfault(line: str) -> bool:
    """Return whether a log line is how a runtime reports SIGSEGV, which it has caught."""
    return bool(_SEGFAULT.search(line))


def is_mistake(line: str) -> bool:
    """Return whether a log line reports a programming error, such as a nil pointer, or a failed assertion."""
    # A line of JSON may hold a chain of tracebacks, of which only the last one was not caught.
    last_error = line.rpartition("Traceback (most recent call last)")[2]
    return bool(_MISTAKE.search(last_error.replace("\\n", " ")))
