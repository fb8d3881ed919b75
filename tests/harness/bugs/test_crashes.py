"""A crash is known by its assertion or its native frames, else by its last error line, and never by a footer."""

import msgspec
import pytest

from kingslayer.api.nodes import ServerEnd
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.recovery import Recovery, Silence
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.words import how_ended
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.sightings import grouped, sightings_in
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, LOG, READY, Op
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


def sightings(*outputs, known=()):
    """Return what a run shows in which one node has logged each output, and aborted unless that is an exception."""
    alarms = Alarms(object())
    values = []
    for number, output in enumerate(outputs, 1):
        end = alarms.explain(ServerEnd(0, -6, output=f"ready\n{output}\n"), number * 10)
        if not ("AssertionError" in output or "java.lang." in output):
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
    return sightings_in(history, None, RunConfig(system="mine"), summary, known, with_published=False)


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


UNWRAP = "thread 'main' panicked at src/raft.rs:{line}:{column}:\ncalled `Option::unwrap()` on a `None` value\n"
RUST_FRAMES = (
    "stack backtrace:\n   0: core::panicking::panic_fmt\n"
    "   1: <usize as core::slice::index::SliceIndex<[T]>>::index\n             at /rustc/index.rs:1:2\n"
    "   2: db::{what}\n   3: db::main\nnote: Some details are omitted, run with `RUST_BACKTRACE=full`"
)
TYPE_ERROR = "TypeError: Cannot read properties of undefined (reading 'term')\n"
NODE_END = "    at process.processTimers (node:internal/timers:512:7)\n\nNode.js v18.19.0"
NODE = TYPE_ERROR + "    at {what} (/app/db.js:{line}:{column})\n" + NODE_END
WRAPPER = (
    'Exception in thread "w" java.lang.IllegalStateException: failed\n' + "\tat a.Pool.run(Pool.java:{line})\n" * 300
)
WRAPPED = WRAPPER + "Caused by: java.lang.{error}: at {line}\n\tat a.Log.{what}(Log.java:{line})\n\t... 1 more"
GO = (
    "panic: no entry [{line}]\n\ngoroutine 1 [running]:\nmain.at(...)\n\t/a.go:{line}\n"
    "main.{what}(0x1)\n\t/a.go:{line} +0x1d\n\ngoroutine 2 [select]:\nmain.idle{line}()\n\t/a.go:1"
)
SPOT = {"what": "leader", "line": 12, "column": 5, "error": "NullPointerException"}
MOVED = {"line": 40}
SPOTS = {
    "rust": (UNWRAP + RUST_FRAMES, MOVED, {"what": "snapshot"}),
    "rust, one function": (UNWRAP + RUST_FRAMES, MOVED, {"column": 9}),
    "rust without frames": (UNWRAP, {}, MOVED),
    "rust, inlined": (UNWRAP + "stack backtrace:\n   0: core::option::unwrap_failed\n   1: db::main\n", {}, MOVED),
    "node": (NODE, MOVED, {"what": "snapshot"}),
    "node, one function": (NODE, MOVED, {"column": 9}),
    "node, two files": (NODE.replace("db.js", "{error}.js"), MOVED, {"error": "kv"}),
    "node's getter": (NODE.replace("{what}", "get {what} [as {what}]"), MOVED, {"what": "snapshot"}),
    "node in json": ('{{"msg":"uncaught error","stack":"' + NODE.replace("\n", r"\n") + '"}}', MOVED, {"what": "cut"}),
    "node without a name": (TYPE_ERROR + "    at /app/db.js:{line}:5\n    at main (/app/db.js:1:1)", {}, MOVED),
    "node's cause": ("Error: no log\n    at run (/a.js:{line}:1) {{\n  [cause]: " + NODE, MOVED, {"what": "snapshot"}),
    "java's cause": (WRAPPED, MOVED, {"error": "ArithmeticException"}),
    "java's root frames": (WRAPPED, MOVED, {"what": "snapshot"}),
    "go's caller": (GO, MOVED, {"what": "snapshot"}),
    "faulthandler": ('Fatal Python error: Aborted\n\n  File "/a.py", line {line} in {what}', MOVED, {"what": "cut"}),
}


@pytest.mark.parametrize(("log", "same", "other"), SPOTS.values(), ids=SPOTS)
def test_a_mark_excuses_no_crash_with_the_same_message_at_another_spot(log, same, other):
    (group,) = grouped(sightings(log.format(**SPOT)))
    assert {group.bug.explains(seen.traits) for seen in sightings(log.format(**SPOT | same))} == {True}
    assert {group.bug.explains(seen.traits) for seen in sightings(log.format(**SPOT | other))} == {False}
    assert len(grouped(sightings(log.format(**SPOT), log.format(**SPOT | other)))) == 2


def test_a_mark_with_frames_knows_a_panic_without_frames_by_its_line():
    (group,) = grouped(sightings((UNWRAP + RUST_FRAMES).format(**SPOT)))
    assert group.bug.explains(sightings(UNWRAP.format(**SPOT))[0].traits)
    assert not group.bug.explains(sightings(UNWRAP.format(**SPOT | MOVED))[0].traits)


@pytest.mark.parametrize(
    ("name", "cause", "place"),
    [
        ("rust", "thread # panicked at src/raft.rs:#: called `Option::unwrap()` on a `None` value", "src/raft.rs"),
        ("node", f"{how_ended(-6)}: TypeError: Cannot read properties of undefined (reading #)", ""),
        ("java's cause", "Exception in thread # java.lang.IllegalStateException: failed", "a.Pool.run"),
        ("go's caller", "panic: no entry [#]", "main.at"),
    ],
    ids=range(4),
)
def test_a_mark_of_0_8_0_still_matches_its_crash(name, cause, place):
    mark = Bug(promises=("cluster.no_crash",), any_kind=True, cause=cause, place=place)
    assert {mark.explains(seen.traits) for seen in sightings(SPOTS[name][0].format(**SPOT))} == {True}


def test_the_frames_of_a_panic_leave_its_message_among_the_last_lines():
    output = (UNWRAP + RUST_FRAMES).format(**SPOT)
    assert Alarms(object()).explain(ServerEnd(0, 101, output=output), 1).log[0].startswith("thread 'main' panicked")


def failed_boot(error, state="dead"):
    """Return what a run shows whose node has exited with this error, and then did not serve again."""
    end = Alarms(object()).explain(ServerEnd(0, 1, output=error), 10)
    silence = Silence("ready() returned False", state, starts=3, waited_s=99)
    history = History(
        [
            Op(index=0, time=1, process=READY, type="ok", f=READY, node="n1"),
            Op(index=1, time=20, process=READY, type="fail", f=READY, node="n1", value=msgspec.to_builtins(silence)),
            Op(index=2, time=99, process=ENDED, type="ok", f=ENDED, node="n1", value=msgspec.to_builtins(end)),
        ]
    )
    anomalies = (*Recovery(["n1"]).check(history).anomalies, *ServerEnds().check(history).anomalies)
    summary = Summary(verdict="invalid", anomalies=anomalies)
    return sightings_in(history, None, RunConfig(system="mine"), summary, (), with_published=False)


def test_a_failed_boot_is_one_bug_which_excuses_no_other_failure_to_recover():
    error = "Kernel pid terminated (application_controller) ({application_start_failure,db,{badmatch,eof}})"
    (group,) = grouped(failed_boot(error))
    assert {seen.traits.kind for seen in group.sightings} == {"server crashed", "never recovered"}
    assert not any(group.bug.explains(seen.traits) for seen in failed_boot("cannot read the snapshot"))
    assert len(grouped(failed_boot(error, state="running"))) == 2


WITHOUT_FRAMES = {
    "python's group": (
        '  + Exception Group Traceback (most recent call last):\n  |   File "/a.py", line {n}, in <module>\n'
        + "  |     run()\n" * 12
        + '  +-+------- 1 -------\n    |   File "/a.py", line {n}, in {what}\n    | KeyError: 1\n    +--------'
    ),
    "json": '{{"level":"error","time":{n},"msg":"crashed","exc":"' + "File a.py " * 99 + 'in {what} KeyError"}}',
    "ruby": "db.rb:{n}:in '{what}': undefined method 'x' for nil (NoMethodError)\n"
    + "\tfrom db.rb:{n}:in 'run'\n" * 20,
    "erlang": "Kernel pid terminated ({{{what},badarg}})\n\nCrash dump is being written to: erl_crash.dump...done",
    "rich": "╭─ Traceback (most recent call last) ─╮\n│ /a.py:{n} in {what} │\n│ ❱ {n} fail() │\n╰──╯\nKeyError: 'k'",
    ".net": "Unhandled exception. System.Exception: bad\n   at Db.Log.{what}[T](T entry) in /Log.cs:line {n}",
    "a banner": "!!!!!!!!\nREDIS RAFT PANIC\n!!!!!!!!\n\nthe log lacks {what} {n}",
}


@pytest.mark.parametrize("log", WITHOUT_FRAMES.values(), ids=WITHOUT_FRAMES)
def test_a_crash_without_frames_is_known_by_its_last_lines(log):
    (group,) = grouped(sightings("GET /a\nGET /a\n" + log.format(what="compact", n=210)))
    assert group.bug.explains(sightings("INFO elected\nPUT /b\nPUT /b\n" + log.format(what="compact", n=7))[0].traits)
    assert not group.bug.explains(sightings(log.format(what="restore", n=210))[0].traits)

    without_last_lines = msgspec.structs.replace(group.bug, last_lines=())
    assert without_last_lines.explains(group.example.traits)


def test_an_earlier_traceback_does_not_name_the_crash_of_a_task_group():
    handled = PYTHON.format(n=1) + "read\n    wait()\nasyncio.CancelledError\n"
    (seen,) = sightings(handled + WITHOUT_FRAMES["python's group"].format(what="compact", n=1))
    assert "KeyError" in seen.anomaly.summary
    assert "CancelledError" not in seen.anomaly.summary


@pytest.mark.parametrize(
    "log",
    [
        WITHOUT_FRAMES["a banner"] + "\n" + START + FRAMES + FOOTER,
        "F0104 12:00:00.{n} 1 db.go:9] the log lacks {what}\ngoroutine 1 [running]:\n"
        "k8s.io/klog/v2.Fatalf(...)\n\t/klog.go:9\nmain.run()\n\t/db.go:9 +0x1d",
    ],
    ids=["banner", "klog"],
)
def test_a_crash_keeps_its_message_beside_its_frames(log):
    (seen,) = sightings(log.format(what="compact", n=1))
    assert "the log lacks compact" in seen.anomaly.summary


@pytest.mark.parametrize("noise", ["{error}\nWARN peer slow", "GET /a\n{error}\nGET /a", "  indented\n{error}"])
def test_lines_around_the_error_of_a_crash_without_frames_do_not_count(noise):
    error = "ERROR cannot apply entry 3"
    (group,) = grouped(sightings(error))
    assert group.bug.explains(sightings(noise.format(error=error))[0].traits)


def test_a_released_mark_of_a_fatal_error_of_klog_still_matches(tmp_path):
    frames = "".join(
        f"{name}(0x1)\n\t/a.go:9\n" for name in ("k8s.io/klog/v2.stacks", "k8s.io/klog/v2.Fatalf", "main.run")
    )
    (seen,) = sightings(f"F0104 12:00:00.1 1 db.go:9] cannot apply\ngoroutine 1 [running]:\n{frames}")
    path = tmp_path / "old.case.toml"
    mark = 'cause = "ended with code 1: #(...)"\ntrace = ["main.run"]'
    path.write_text(f'[bug]\n{mark}\n[run]\nsystem = "memory"\n')
    assert read_case(path).bug.explains(seen.traits)


THREAD = "Exception in thread bg:\n" + PYTHON.format(n=1) + "index\n    check()\n"
OF_THREADS = {
    "python's assertion": THREAD + "AssertionError: index is broken",
    "python's error": THREAD + "KeyError: 'term'",
    "java": WRAPPED.format(**SPOT),
    "go's handler": "2027/01/02 http: panic serving 10.0.0.1:7: no\n" + GO.format(**SPOT).partition("\n\n")[2],
}
SURVIVED = [pytest.param(log, code, id=f"{name}, {code}") for name, log in OF_THREADS.items() for code in (-11, -6, 3)]
SURVIVED += [
    pytest.param(ASSERTIONS["python"].format(what="size", n=1), -6, id="python's handled assertion"),
    pytest.param((UNWRAP + RUST_FRAMES).format(**SPOT), 139, id="rust"),
    pytest.param("WARNING: DATA RACE\nWrite at 0x1 by goroutine 7:\n  main.put()\n==================", 1, id="race"),
]


@pytest.mark.parametrize(("alarm", "code"), SURVIVED)
@pytest.mark.parametrize("log", ["ready\n{}", "{}ERROR cannot apply\n", "ERROR cannot apply\n{}"])
def test_an_alarm_that_the_server_has_survived_is_no_part_of_its_end(alarm, code, log):
    alarms = Alarms(object())
    assert alarms.find(alarm.encode())
    after_alarm = alarms.explain(ServerEnd(0, code, output=log.format(f"{alarm}\n")), 1)
    assert after_alarm == alarms.explain(ServerEnd(0, code, output=log.format("")), 1)


@pytest.mark.parametrize(
    ("alarm", "code"),
    [
        (ASSERTIONS["python"], 1),
        ('Exception in thread "main" java.lang.NullPointerException', 1),
        (ASSERTIONS["rust"], 101),
        (ASSERTIONS["redis"], -11),
        ("Fatal Python error: Segmentation fault", -11),
        ("WARNING: DATA RACE", 66),
    ],
)
def test_an_alarm_that_ends_its_server_identifies_that_end(alarm, code):
    """A later exception of another thread does not displace it."""
    alarms = Alarms(object())
    output = alarm.format(what="size", n=1) + "\n" + OF_THREADS["python's error"]
    assert alarms.explain(ServerEnd(0, code, output=output), 1).alarm == alarms.find(output.encode())[0].line


def test_one_mark_of_triage_excuses_an_alarm_and_the_end_that_it_causes():
    log = GO.format(**SPOT)
    (group,) = grouped(sightings(log))
    mark = Known("mine", "*", group.bug.name, place=group.bug.place, bug=group.bug)
    assert mark.place
    assert [seen.known for seen in sightings(log, known=[mark])] == [mark, mark]
    assert not any(seen.known for seen in sightings(log.replace("main.at", "main.cut"), known=[mark]))
