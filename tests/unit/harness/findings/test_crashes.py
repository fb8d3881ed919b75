"""A crash is known by its assertion or its native frames, else by its last error line, and never by a footer."""

import msgspec
import pytest

from kingslayer.api.nodes import ServerEnd
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.words import how_ended
from kingslayer.harness.findings.bug import Bug
from kingslayer.harness.findings.sightings import grouped, sightings_in
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, LOG, Op
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

REDIS = "{n}:M 02 Jan 2027 06:20:24.{n} # "
LIBC = "/lib/x86_64-linux-gnu/libc.so.6(+0x3c{n})[0x7f{n}]\n"
FRAMES = LIBC + "db *:6379({what}+0x{n})[0x55{n}]\ndb *:6379(aeMain+0x1d)[0x55{n}]\n" + LIBC + "db(_start+0x2)[0x5]\n"
START = "=== REDIS BUG REPORT START: Cut & paste starting from here ===\n"
FOOTER = "=== REDIS BUG REPORT END. Make sure to include from START to END. ===\n  Suspect RAM error? Use --test-memory"
IDLE_THREAD = "9 bio_aof\n" + LIBC + "db(bioProcess+0x1)[0x5]\n\n"
PYTHON = 'Traceback (most recent call last):\n  File "/a/log.py", line {n}, in '

ASSERTIONS = {
    "redis": REDIS + "=== ASSERTION FAILED ===\n" + REDIS + "==> raft.c:{n} '{what}' is not true\n" + FOOTER,
    "glibc": "db: /b{n}/raft.cc:{n}: void apply(" + "const Entry&, " * 12 + "int): Assertion `{what}' failed.",
    "musl": "Assertion failed: {what} (raft.c: apply: {n})",
    "glog": "F0102 06:20:24.{n} {n} raft.cc:{n}] Check failed: {what} (-{n} vs. 0)",
    "rust": "thread 'w{n}' panicked at src/raft.rs:{n}:5:\nassertion failed: {what}\nnote: run with RUST_BACKTRACE=1",
    "old rust": "thread 'main' panicked at 'assertion failed: {what}', src/raft.rs:{n}:5",
    "python": PYTHON + "cut\n    assert {what}\n           ^^^^\nAssertionError",
    "go": 'panic: assertion "{what}" failed at {n}\n\ngoroutine {n} [running]:\nmain.cut()\n\t/a.go:{n}',
}
OTHERS = {
    "java": 'Exception in thread "w {n}" java.lang.AssertionError: {what} at {n}\n\tat a.Log.cut(Log.java:{n})',
    "java exit": 'Exception in thread "main" java.io.IOException: at {n}\n\tat a.Log.{what}(Log.java:{n})',
    "python exit": PYTHON + "{what}\n    fail()\nKeyError: 'k{n}'",
    "backtrace": "db(dump+0x1)[0x5]\ndb(die+0x1)[0x5]\ndb(on_sig+0x1)[0x5]\n" + FRAMES + "ERROR: call the operator",
    "redis report": START + "EIP:\ndb(len+0x1)[0x5]\n\nBacktrace:\n" + FRAMES + "errors:{n}\n" * 99 + FOOTER,
    "redis threads": START + IDLE_THREAD + "7 redis-server *\n" + FRAMES + "\n" + IDLE_THREAD + FOOTER,
    "redis panic": START + REDIS + "Guru Meditation: no {what} #db.c:{n}\n" + FOOTER,
    "before a report": REDIS + "cannot {what} entry {n}\n" + START + "last_error:0\n" + FOOTER,
    "gdb": "#0  die (s=11) at a.c:1\n#1  <signal handler called>\n#2  0x00{n} in {what} (e=0x0) at a.c:{n}\nbye",
    "sanitizer": "=={n}==ERROR: AddressSanitizer: double-free\n    #0 0x{n} in free\n    #1 0x{n} in {what} a.c:{n}",
    "rust trace": "thread 'a' panicked at a.rs:{n}:5:\nNone\nstack backtrace:\n  0: core::unwrap\n  1: db::{what}",
    "info lines": "[error] cannot {what} {n}\n" + "[info] {n} already expired, no error\n" * 40,
    "farewell": "ERROR cannot {what} {n}\nWARN failed to close\nFATAL: exiting due to previous error\nexit status 1",
    "advice": "cannot {what} {n}; please report this\nFatal error. Please report this bug at example.org",
    "logfmt": 'time="{n}" level=error msg="cannot {what} {n}"\ntime="{n}" level=info msg="closed"',
    "json": '{{"level":"error","msg":"no start","error":"{what} {n}"}}\n{{"level":"info","msg":"closed"}}',
}
CRASHES = [(log, "count > 0", "count > 1") for log in ASSERTIONS.values()]
CRASHES += [(log, "compact", "restore") for log in OTHERS.values()]


def sightings(*outputs):
    """Return what a run shows in which one node has aborted after each of these outputs."""
    alarms = Alarms(object())
    values = []
    for number, output in enumerate(outputs, 1):
        end = alarms.explain(ServerEnd(0, -6, output=f"ready\n{output}\n"), number * 10)
        values.append((ENDED, msgspec.to_builtins(end)))
        for alarm in alarms.find(f"{output}\n".encode()):
            values.append((LOG, alarm.value("server.log") | {"time_ns": number * 10 + 1}))

    history = History(
        [
            Op(index=at, time=99, process=f, type="ok", f=f, node="n1", value=value)
            for at, (f, value) in enumerate(values)
        ]
    )
    anomalies = (*LogPatterns().check(history).anomalies, *ServerEnds().check(history).anomalies)
    summary = Summary(verdict="invalid", anomalies=anomalies)
    return sightings_in(history, None, RunConfig(system="mine"), summary, (), with_published=False)


@pytest.mark.parametrize(("log", "what", "other"), CRASHES, ids=[*ASSERTIONS, *OTHERS])
def test_a_mark_excuses_its_crash_with_other_numbers_and_no_other_crash(log, what, other):
    (group,) = grouped(sightings(log.format(what=what, n=210)))
    assert all(what in sighting.anomaly.summary for sighting in group.sightings)
    assert {group.bug.explains(seen.traits) for seen in sightings(log.format(what=what, n=1877))} == {True}
    assert {group.bug.explains(seen.traits) for seen in sightings(log.format(what=other, n=210))} == {False}


def test_an_earlier_error_is_no_part_of_a_crash_with_frames():
    frames = FRAMES.format(what="compact", n=1)
    assert len(sightings(f"ERROR no peer\n{frames}", f"ERROR slow disk\n{frames}")) == 1


def test_an_error_that_the_server_has_survived_identifies_no_exit():
    earlier = "ERROR no peer\n" + "INFO served\n" * 30
    assert len(grouped(sightings(f"{earlier}the snapshot is behind", f"{earlier}the queue overflows"))) == 2


def test_frames_without_symbols_are_known_by_their_offsets():
    log = "db(+0x10)[0x5{n}]\n" + LIBC + "db(+0x{what})[0x5{n}]\n" + LIBC + "db(+0x1)[0x5{n}]"
    assert len(sightings(log.format(what=20, n=1), log.format(what=20, n=2), log.format(what=30, n=1))) == 2


def test_one_assertion_does_not_hide_another_of_its_node():
    logs = [ASSERTIONS["redis"].format(what=what, n=n) for n, what in enumerate("aab")]
    assert [seen.traits.kind for seen in sightings(*logs)].count("failed assertion") == 2


@pytest.mark.parametrize(
    ("log", "message", "place"),
    [
        (ASSERTIONS["redis"], "# # # # # === ASSERTION FAILED === # # # # # ==> raft.c:# # is not true", ""),
        (ASSERTIONS["python"], "AssertionError", "log.py:cut"),
        (OTHERS["sanitizer"], "==#==ERROR: AddressSanitizer: double-free", "free"),
        (OTHERS["redis report"], f"{how_ended(-6)}: Suspect RAM error? Use --test-memory", ""),
        (OTHERS["info lines"], f"{how_ended(-6)}: [info] # already expired, no error", ""),
    ],
    ids=range(5),
)
def test_a_released_mark_still_matches_its_crash(log, message, place):
    mark = Bug(promises=("cluster.no_crash",), any_kind=True, message=message, place=place)
    assert {mark.explains(seen.traits) for seen in sightings(log.format(what="compact", n=7))} == {True}
    assert not mark.explains(sightings("giving up")[0].traits)


@pytest.mark.parametrize("first", [ASSERTIONS["redis"], OTHERS["info lines"]], ids=["assertion", "exit"])
def test_the_first_crash_of_a_node_comes_first(first):
    at_restart = ASSERTIONS["go"].format(what="restore", n=1)
    groups = grouped(sightings(first.format(what="compact", n=1), at_restart, at_restart))
    assert ["compact" in group.example.anomaly.summary for group in groups] == [True, False]
