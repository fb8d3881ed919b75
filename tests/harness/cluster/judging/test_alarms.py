"""What counts as an alarm in a server's output, each next to what a correct server may print."""

from __future__ import annotations

import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kingslayer import SystemInfo
from kingslayer.api.errors import ContractError
from kingslayer.api.nodes import ServerEnd
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs
from tests.wording import gives

TRACEBACK = 'Traceback (most recent call last):\n  File "s.py", line 3, in run\n    apply()\n'
RUST = "thread 'core' panicked at src/core.rs:12:5:\n"

ALARMS = {
    "panic": [
        "panic: runtime error: index out of range [3] with length 2",
        "fatal error: concurrent map writes",
        "2025/01/02 03:04:05 http: panic serving 10.0.0.1:4711: runtime error: invalid memory address",
        RUST + "follower log reversion is not allowed",
        "thread 'main' (7) panicked at /src/a.rs:1:2:\nexplicit panic",
        "thread 'main' panicked at 'assertion failed: `(left == right)`\n  left: `1`,\n right: `2`', src/main.rs:2:5",
        "ERROR thread '<unnamed>' panicked at 'index out of bounds: the len is 0': src/main.rs:3",
        "fatal runtime error: stack overflow",
        "terminate called after throwing an instance of 'std::out_of_range'\n  what():  map::at",
        "*** stack smashing detected ***: terminated",
        "free(): double free detected in tcache 2",
        "# A fatal error has been detected by the Java Runtime Environment:",
        'Exception in thread "raft-1" java.lang.NullPointerException: Cannot invoke "Log.last()"',
        "Fatal Python error: Segmentation fault",
        f"Exception in thread Thread-1 (run):\n{TRACEBACK}KeyError: 7",
    ],
    "failed assertion": [
        "dqlite: src/replication.c:41: sendSnapshot: Assertion `r->state == RAFT_LEADER' failed.",
        "Assertion failed: a == b (raft.c: step: 12)",
        "F0102 03:04:05.000006 77 node.cpp:9] Check failed: term > 0 (0 vs. 0)",
        "7:M 02 Jan 2025 03:04:05.006 # === ASSERTION FAILED ===\n7:M # ==> db.c:9 'de != NULL' is not true",
        'Exception in thread "main" java.lang.AssertionError',
        "Caused by: java.lang.AssertionError: two leaders",
        "AssertionError: two leaders",
    ],
    "sanitizer report": [
        "==7==ERROR: AddressSanitizer: heap-use-after-free on address 0x602000000010",
        "include/c++/12/optional:1003:35: runtime error: member call on null pointer",
        "==7==WARNING: MemorySanitizer: use-of-uninitialized-value",
        "WARNING: ThreadSanitizer: lock-order-inversion (potential deadlock) (pid=7)",
        "log.c:3:14: runtime error: signed integer overflow: 2147483647 + 1 cannot be represented in type 'int'",
    ],
    "data race": ["WARNING: DATA RACE", "WARNING: ThreadSanitizer: data race (pid=7)"],
}

HARMLESS = [
    "SIGQUIT: quit\nPC=0x46 m=0 sigcode=0\n\ngoroutine 1 [select]:\nruntime.gopark()\n\t/go/src/runtime/panic.go:9",
    'Full thread dump OpenJDK 64-Bit Server VM:\n"main" #1 prio=5\n   java.lang.Thread.State: WAITING (parking)',
    f"{TRACEBACK}KeyboardInterrupt",
    f"ERROR:root:the request failed\n{TRACEBACK}KeyError: 'value'",
    f"Exception in thread Thread-9 (serve):\n{TRACEBACK}ConnectionResetError: [Errno 104]",
    "WARN Unexpected exception\njava.lang.NullPointerException\n\tat a.B.c(B.java:1)",
    'Exception in thread "peer-2" java.io.UncheckedIOException: java.net.SocketException: Connection reset',
    "\tat java.lang.AssertionError.<clinit>(AssertionError.java:1)",
    'level=info msg="starting" panic-on-error=false assertions=on sanitizer=none',
    "2026/01/01 12:00:00 [health] Check failed: dial tcp: connection refused",
    "[10.0.0.1:7000] Check failed: timeout",
    "W0102 03:04:05.000006 77 health.go:9] Check failed: connection refused",
    "2026-01-01T12:00:00: runtime error: the peer is gone",
    "2026/01/01 12:00:00: runtime error: the peer is gone",
    "ERR script:1: runtime error: nil",
    "  12: core::panicking::panic_fmt",
    "==7==LeakSanitizer has encountered a fatal error.",
]


def alarms(log_patterns=None, **facts) -> Alarms:
    """Return the alarms of a system with these patterns and facts."""
    patterns = {} if log_patterns is None else {"log_patterns": log_patterns}
    return Alarms(SimpleNamespace(info=SystemInfo(**facts), **patterns))


@pytest.mark.parametrize(("kind", "text"), [(kind, text) for kind, texts in ALARMS.items() for text in texts])
@pytest.mark.parametrize(("before", "after"), [("", ""), ("é\n", "\nmore\n")])
def test_a_runtimes_report_of_a_bug_is_an_alarm(kind: str, text: str, before: str, after: str) -> None:
    """An alarm is found once, on any system and anywhere in a log, with its offset, its first line and its last."""
    (found,) = alarms().find(f"{before}{text}{after}".encode())
    assert (found.pattern, found.at, found.shortage, found.is_excused) == (kind, len(before.encode()), "", False)
    assert found.line.startswith(text.splitlines()[0])
    assert found.line.endswith(text.splitlines()[-1].strip())


@pytest.mark.parametrize("text", HARMLESS)
def test_stack_dumps_and_handled_exceptions_are_no_alarms(text: str) -> None:
    """Correct servers print them after a signal or a broken connection."""
    assert alarms().find(f"{text}\n".encode()) == []


MESSAGES = [(kind, text) for kind, texts in ALARMS.items() for text in texts] + [("", text) for text in HARMLESS]
NOISE = st.binary(max_size=20).map(lambda data: b"info " + data)


@given(st.lists(st.sampled_from(MESSAGES) | st.tuples(st.just(""), NOISE), max_size=8), st.sampled_from(["\n", "\r\n"]))
@example([("panic", text) for text in ALARMS["panic"] if "panicked at '" in text] * 2, "\n")
def test_a_log_has_the_alarms_that_were_put_into_it(messages: list[tuple[str, str | bytes]], ending: str) -> None:
    """No neighbour hides an alarm, moves it, or makes one of a harmless message."""
    log, expected = b"", []
    for kind, text in messages:
        expected += [(kind, len(log))] if kind else []
        log += (text.replace("\n", ending).encode() if isinstance(text, str) else text) + ending.encode()
    assert [(each.pattern, each.at) for each in alarms().find(log)] == expected


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("fatal error: runtime: out of memory", "memory"),
        ("panic: listen tcp 10.0.0.1:7000: bind: address already in use", "address"),
        (
            RUST + 'called `Result::unwrap()` on an `Err` value: Os { code: 24, message: "Too many open files" }',
            "files",
        ),
        ("terminate called after throwing an instance of 'std::bad_alloc'", "bad_alloc"),
    ],
)
def test_an_alarm_names_an_error_of_the_machine(text: str, word: str) -> None:
    """The error may stand in its second line."""
    (found,) = alarms().find(text.encode())
    assert word in found.shortage


def test_a_system_adds_and_excuses_patterns() -> None:
    """Its own patterns do not replace the defaults, and an excuse fits any line of an alarm, and no other alarm."""
    system = alarms(log_patterns={"panic": "^OOPS"}, log_excuses=["^shutting down$", "OOPS 2"])
    found = system.find(f"{RUST}shutting down\n{RUST}a bug\nOOPS 1\nOOPS 2\n".encode())
    assert [each.is_excused for each in found] == [True, False, False, True]


def test_etcd_may_panic_on_a_failed_disk() -> None:
    """Go repeats the logger's message without its error, so only the logger's own line counts."""
    log = '{"level":"panic","msg":"failed to save","error":"%s"}\npanic: failed to save\n'
    found = [Alarms(Etcd()).find((log % error).encode()) for error in ("input/output error", "no such entry")]
    assert [[each.is_excused for each in alarms] for alarms in found] == [[True], [False, True]]


@pytest.mark.parametrize(
    ("members", "code", "is_excused"),
    [
        ({}, 3, False),
        ({"stops_by_design": True}, 3, True),
        ({"stops_by_design": True}, -signal.SIGABRT, True),
        ({"stops_by_design": True}, -signal.SIGSEGV, False),
        ({"stops_by_design": True}, 128 + signal.SIGSEGV, False),
        ({"stops_by_design": True}, 128 + signal.SIGABRT, True),
        ({"stops_by_design": [139]}, 139, True),
        ({"stops_by_design": [0, 3]}, 3, True),
        ({"stops_by_design": [0, 3]}, 1, False),
        ({"log_excuses": ["lease lost"]}, 2, True),
        ({"log_excuses": ["goodbye"]}, 2, True),
        ({"log_excuses": ["started"]}, 2, False),
    ],
)
def test_a_system_excuses_an_end(members: dict, code: int, is_excused: bool) -> None:
    """A system can excuse an exit by its code, by the last alarm, or by the last lines."""
    output = "started\npanic: lease lost\n" + "main.run()\n" * 9 + "goodbye\n"
    end = alarms(**members).explain(ServerEnd(0, code, lived_ns=3, output=output), 10)
    assert (end.is_excused, end.born_ns, end.alarm, end.log[-1]) == (is_excused, 7, "panic: lease lost", "goodbye")


def test_an_abort_after_a_fault_makes_the_run_invalid(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The anomaly quotes the server's last line."""

    async def ends(node: MemoryNode) -> list[ServerEnd]:
        return [ServerEnd(0, -signal.SIGABRT, output="lost my mind\n")] if node.name == "n2" else []

    monkeypatch.setattr(MemoryNode, "ends", ends)
    config = RunConfig(system="memory", seed=1, nemesis=("pause",), time_limit_s=2.0, interval_s=1.0, rate=200.0)
    summary, _ = virtual_runs.run(config, tmp_path)
    (found,) = summary.anomalies
    assert (found.kind, bool(summary.faults)) == ("server crashed", True)
    assert gives(found.summary, "n2", "SIGABRT", "lost my mind")


def test_a_start_that_lost_its_port_blames_the_machine() -> None:
    """Java's stack trace does not hide the message."""
    output = "java.net.BindException: Address already in use\n" + "\tat a.B.c(B.java:1)\n" * 30 + "Exiting\n"
    assert alarms().explain(ServerEnd(0, 1, output=output), 0).shortage
    assert not alarms().explain(ServerEnd(0, 1, output=output + "serving\n" * 5), 0).shortage


@pytest.mark.parametrize(
    ("code", "last", "shortage"),
    [
        (1, "giving up", "EADDRINUSE"),
        (-signal.SIGABRT, "giving up", "EADDRINUSE"),
        (-signal.SIGSEGV, "out of memory", "out of memory"),
        (1, "no space left on device", "no space left"),
    ],
)
def test_a_busy_port_hides_nothing_worse(code, last, shortage) -> None:
    """A restart may excuse a busy port, but no other error of the machine."""
    assert alarms().explain(ServerEnd(0, code, output=f"bind: EADDRINUSE\n{last}\n"), 0).shortage == shortage


@pytest.mark.parametrize("members", [{"log_excuses": ["("]}, {"log_excuses": "one"}, {"stops_by_design": 3}])
def test_a_wrong_excuse_is_an_error_of_the_system(members: dict, wording) -> None:
    """The error names the member."""
    with wording.raises(ContractError, *members):
        alarms(**members)


PYTHON = """
import asyncio, logging, threading
def chain(first, last):
    try: raise first
    except Exception: raise last
async def task(*errors): chain(*errors)
async def group(*errors):
    async with asyncio.TaskGroup() as tasks: tasks.create_task(task(*errors))
async def forgotten(*errors): asyncio.create_task(task(*errors)); await asyncio.sleep(0.01)
def logged(*errors):
    try: chain(*errors)
    except Exception: logging.exception("the request failed")
threading.Thread(target=lambda: {}).start()
"""


@pytest.mark.parametrize(
    ("code", "kinds"),
    [
        ("chain(KeyError, ConnectionError)", []),
        ("chain(AssertionError('a\\nb'), ConnectionError)", []),
        ("chain(OSError, TypeError)", ["panic"]),
        ("logged(OSError, TypeError)", []),
        ("asyncio.run(group(OSError, AssertionError('went back')))", ["failed assertion"]),
        ("asyncio.run(group(OSError, KeyError(1)))", ["panic"]),
        ("asyncio.run(group(AssertionError, OSError))", []),
        ("asyncio.run(forgotten(OSError, TypeError))", ["panic"]),
        ("asyncio.run(forgotten(KeyError, OSError))", []),
    ],
)
def test_only_the_last_exception_of_a_real_chain_counts(code, kinds):
    """The exception may end a thread, a task, or a group of tasks."""
    log = subprocess.run([sys.executable, "-I", "-S", "-c", PYTHON.format(code)], capture_output=True).stderr
    assert b"During handling" in log
    assert [(alarm.pattern, alarm.place) for alarm in alarms().find(log)] == [
        (kind, "<string>:chain") for kind in kinds
    ]


@pytest.mark.parametrize("line", ["panic: the queue is long", "fatal error: connection reset, retrying"])
def test_a_line_that_any_program_may_log_needs_a_stack_trace(line) -> None:
    """Without one it is recorded as bare, and accuses nobody unless the server ends with it."""
    logs = (f"{line}\nserving\n", f"{line}\n\ngoroutine 7 [running]:\nmain.main()\n")
    assert [[alarm.is_bare for alarm in alarms().find(log.encode())] for log in logs] == [[True], [False]]


EVENT_LOOP = "raft.so(+0x1a2b)[0x7f01]\nraft.so(uv_run+0x1d)[0x7f02]\nraft.so(serve+0x1d)[0x7f03]\n"


def test_an_assertion_is_not_named_after_a_caller_of_its_function():
    """A static function has no name in the trace."""
    assertion = "db: raft.c:9: %s: Assertion `e == 0' failed.\n"
    found = [Alarms(object()).find((assertion % name + EVENT_LOOP).encode()) for name in ("callPeriodic", "uv_run")]
    assert [alarm.trace for (alarm,) in found] == [(), ("uv_run",)]


@pytest.mark.parametrize(
    ("before", "error"),
    [
        ("ERROR bad entry\n", "ERROR bad entry"),
        ("ERROR peer is gone\nINFO connected\n", ""),
        ("WARN the clock is coarse\n", ""),
    ],
)
def test_only_an_error_just_before_a_stack_trace_is_its_reason(before, error):
    end = Alarms(object()).explain(ServerEnd(0, -signal.SIGABRT, output=before + EVENT_LOOP), 0)
    assert (end.error, end.trace) == (error, ("uv_run", "serve"))
