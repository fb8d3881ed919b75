"""A leader may stop on purpose when it loses its lease or its store. A mistake or a fatal signal is no such stop."""

import msgspec
import pytest

from kingslayer.api.nodes import ServerEnd
from kingslayer.api.system_info import SystemInfo
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.history.op import ENDED, LOG
from tests.checkers.every_run.test_server_ends import with_effect
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history

PYTHON = 'Traceback (most recent call last):\n  File "/app/node.py", line 9, in {}\n    step_down()\n'
UNCAUGHT = PYTHON.format("<module>")
HANDLED = PYTHON.format("handle")
GO = "\n\ngoroutine 1 [running]:\nmain.stepDown()\n\t/app/main.go:9 +0x1d"
RUST = "thread 'main' panicked at src/main.rs:9:5:\n"
JAVA = 'Exception in thread "main" {}\n\tat a.Leader.stepDown(Leader.java:9)'
NODE = "\n    at stepDown (/app/node.js:9:5)\n\nNode.js v20.1.0"
GROUP = (
    "  + Exception Group Traceback (most recent call last):\n  | ExceptionGroup: unhandled errors (1 sub-exception)\n"
    "  +-+---------------- 1 ----------------\n    | {}\n    +------------------------------------"
)

MISTAKES = {
    "python": (1, UNCAUGHT + "AttributeError: 'NoneType' object has no attribute 'clear'"),
    "python, with a later line": (1, UNCAUGHT + "KeyError: 'term'\nINFO flushed the metrics"),
    "python, with a later error": (1, UNCAUGHT + "KeyError: 'term'\nERROR could not release the lease"),
    "python's group of two": (1, GROUP.format("AttributeError: clear\n    +-- 2 --\n    | ConnectionError: reset")),
    "python's dict": (1, UNCAUGHT + "RuntimeError: dictionary changed size during iteration"),
    "perl": (255, 'Can\'t call method "clear" on an undefined value at node.pl line 9.'),
    "python, logged": (1, HANDLED + "TypeError: bad operand\nshutting down"),
    "python's group": (1, "ERROR no peer\n" + GROUP.format("KeyError: 'term'")),
    "python's assertion": (1, UNCAUGHT + "AssertionError"),
    "json": (1, r'{"level":"error","msg":"crashed","exc":"Traceback (most recent call last):\nKeyError: 1"}'),
    "go": (2, "panic: runtime error: invalid memory address or nil pointer dereference" + GO),
    "go's channel": (2, "panic: close of closed channel" + GO),
    "rust": (101, RUST + "called `Option::unwrap()` on a `None` value"),
    "rust's assertion": (101, RUST + "assertion `left == right` failed"),
    "java": (1, JAVA.format("java.lang.NullPointerException")),
    "node": (1, "TypeError: Cannot read properties of null (reading 'term')" + NODE),
    "ruby": (1, "node.rb:9:in `step_down': undefined method `clear' for nil (NoMethodError)\n\tfrom node.rb:20"),
    ".net": (-6, "Unhandled exception. System.NullReferenceException: Object reference not set\n   at A.B[T]()"),
    "c": (-6, "node: node.c:9: step_down: Assertion `is_leader' failed."),
    "a script's segfault": (139, ""),
    "a handled segfault": (1, "Caught signal 11 (Segmentation fault)"),
}
DELIBERATE = {
    "exit": (1, "ERROR lost the lease"),
    "abort": (-6, "lost the lease"),
    "python's client": (1, UNCAUGHT + "redis.exceptions.LockNotOwnedError: Cannot extend a lock that's not owned"),
    "a client's own KeyError": (1, UNCAUGHT + "etcd.EtcdKeyError: Key not found"),
    "an optional import": (1, UNCAUGHT + "ModuleNotFoundError: uvloop\nINFO lost the lease"),
    "an old mistake": (1, UNCAUGHT + "KeyError: 'x'\n" + "INFO served\n" * 50 + "INFO lost the lease"),
    "a logged mistake": (1, "ERROR no option\n" + UNCAUGHT + "KeyError: 'x'\nWARNING lost the lease"),
    "faulthandler's abort": (-6, "Fatal Python error: Aborted"),
    "a health check": (1, "ERROR Health Check failed: store unreachable, exiting"),
    "a handled mistake": (1, HANDLED + "KeyError: 'page'\nINFO lost the lease"),
    "python's group": (1, GROUP.format("ConnectionError: reset")),
    "go": (2, "panic: leaderelection lost" + GO),
    "a fatal message": (1, "fatal error: lost the lease"),
    "rust's client": (101, RUST + "called `Result::unwrap()` on an `Err` value: ConnectionReset"),
    "java's client": (1, JAVA.format("java.lang.IllegalMonitorStateException: You do not own the lock")),
    "node's client": (1, "TypeError: fetch failed" + NODE),
}


def kinds(code, output, *faults, system=None):
    """Return the kinds of anomalies if a server logs this at 3 s, and ends with a code. None: it is killed first."""
    alarms = Alarms(system)
    log = f"ready\n{output}\n"
    values = [(LOG, alarm.value("server.log") | {"time_ns": 3 * SECOND_NS}) for alarm in alarms.find(log.encode())]
    if code is not None:
        end = alarms.explain(ServerEnd(0, code, lived_ns=3 * SECOND_NS, output=log), 3 * SECOND_NS)
        values.append((ENDED, msgspec.to_builtins(end)))

    events = [Did(f, answer=value, begin=NO_CALL, end=20, process=f"{f}:n1", node="n1") for f, value in values]
    run = history([*faults, *events])
    return [anomaly.kind for checker in (LogPatterns(), ServerEnds()) for anomaly in checker.check(run).anomalies]


@pytest.mark.parametrize("effect", ["loses-lease", "loses-service"])
@pytest.mark.parametrize(("code", "output"), MISTAKES.values(), ids=MISTAKES)
def test_a_mistake_is_no_deliberate_exit(code, output, effect):
    assert len(kinds(code, output, with_effect(effect, 2, 4))) == 1
    assert kinds(code, output, with_effect("fails-calls", 2, 4)) == []


@pytest.mark.parametrize(("code", "output"), DELIBERATE.values(), ids=DELIBERATE)
def test_a_leader_may_stop_on_purpose_or_by_an_error_of_its_client(code, output):
    assert kinds(code, output, with_effect("loses-service", 2, 4)) == []
    assert kinds(code, output, with_effect("cuts-links", 2, 4))


def test_a_declared_assertion_is_a_deliberate_exit():
    class Declaring:
        info = SystemInfo(log_excuses=["is_leader"])

    assert kinds(*MISTAKES["c"], with_effect("loses-service", 2, 4), system=Declaring()) == []


FATAL_SIGNALS = [
    "1:M 04 Jan 2027 17:22:04.392 # Redis 6.2.6 crashed by signal: 11, si_code: 1",
    "*** SIGSEGV (@0x0) received by PID 7 (TID 0x7f) from PID 0; stack trace: ***",
    "*** Caught signal (Bus error) **",
    "17:22:04 UTC - mysqld got signal 11 ;",
    "LOG:  server process (PID 9) was terminated by signal 6: Aborted",
    "start.sh: line 3: 12 Segmentation fault      (core dumped) ./server",
    "\x1b[31mSIGSEGV received\x1b[0m",
    "node.rb:9: [BUG] Segmentation fault at 0x0000000000000000",
]


@pytest.mark.parametrize("line", FATAL_SIGNALS)
def test_a_logged_fatal_signal_is_a_crash_unless_a_fault_sent_it(line):
    assert kinds(None, line, with_effect("kills", 3.1, 4)) == ["server crashed"]
    assert kinds(None, line, with_effect("signals", 2, 4)) == []


def test_a_logged_signal_and_the_end_after_it_are_one_crash():
    assert kinds(-11, FATAL_SIGNALS[0]) == ["server crashed"]


@pytest.mark.parametrize(
    "line",
    [
        "installed a handler for SIGSEGV",
        "SIGSEGV: handler installed",
        "registering fatal signal 11 handler",
        "INFO cpu probe: caught SIGILL, AVX512 disabled",
        "job 12 (user script) exited with signal 11, retrying",
        "dbus signal: received bus error",
        "received signal 15 (SIGTERM)",
        "workflow 3 received signal 11",
        "worker 3 was killed by signal 9",
        "worker 3 was killed by signal 64",
    ],
)
def test_other_lines_about_signals_are_no_crash(line):
    assert kinds(None, line) == []
