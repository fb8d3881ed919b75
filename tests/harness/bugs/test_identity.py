"""An alarm is the same alarm in another run, and another alarm of the same kind is not."""

import pytest

from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.bugs import sightings
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, LOG, Op
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunConfig

NIL = "panic: runtime error: invalid memory address or nil pointer dereference"
INDEX = "panic: runtime error: index out of range [3] with length 2"
GO = (
    NIL + "\n[signal SIGSEGV: segmentation violation code=0x1 addr=0x8 pc=0x9b]\n\ngoroutine 191 [running]:\n"
    "panic({{0xe1, 0xc0}})\n\t/go/src/runtime/panic.go:770 +0x132\n"
    "runtime.sigpanic()\n\t/go/src/runtime/signal_unix.go:881 +0x378\n"
    "example.org/db/v3/store.(*Store).{}(0xc000, {{0x1, 0x2}})\n\t/src/store/store.go:41 +0x1d\n"
    "example.org/db/v3/server.run()\n\t/src/server.go:9 +0x2\n"
)
ZAP = (
    r'{"level":"panic","ts":"2025-01-02T03:04:05Z","msg":"no such entry","stacktrace":"go.uber.org/zap.(*Logger).Panic'
    r'\n\tzap/logger.go:9\nexample.org/raft.(*zapLogger).Panicf\n\tl.go:1\nexample.org/raft.(*log).commitTo\n\tl.go:2"}'
)
PYTHON = 'Traceback (most recent call last):\n  File "s.py", line 3, in run\n  File "/a/log.py", line 7, in cut\n'
PLACES = {
    GO.format("defrag"): "store.(*Store).defrag",
    ZAP: "raft.(*log).commitTo",
    "thread 'core' panicked at /build/7/src/core.rs:12:5:\nlog reversion": "src/core.rs",
    'Exception in thread "r" java.lang.NullPointerException\n\tat java.base/java.util.Objects.requireNonNull(O.java:2)'
    "\n\tat org.a.Log.last(Log.java:7)": "org.a.Log.last",
    f"{PYTHON}    assert at\nAssertionError: two leaders": "log.py:cut",
    f"Exception in thread Thread-1 (run):\n{PYTHON}KeyError: 7": "log.py:cut",
    "==7==ERROR: AddressSanitizer: heap-use-after-free\nREAD of size 4\n    #0 0x4f in __asan_memcpy\n"
    "    #1 0x5a in logAppend src/log.c:3": "logAppend",
    NIL: "",
    NIL + "\nstarting" * 9 + "\nmain.other()\n\t/a.go:1": "",
}


def anomalies(log):
    """Return the history of a node with this log, and its anomalies."""
    alarms = Alarms(Etcd()).find(f"ready\n{log}\nstarting\n".encode())
    values = [each.value("server.log") for each in alarms]
    history = History(
        [
            Op(index=at, time=at, process="log:n1", type="ok", f=LOG, node="n1", value=each)
            for at, each in enumerate(values)
        ]
    )
    return history, LogPatterns().check(history).anomalies


def identity_of(anomaly):
    return sightings.sightings_of(RunConfig(system="mine"), Summary(verdict="invalid", anomalies=(anomaly,)))[0].traits


def matches(one, other):
    return Bug.of(one).explains(other)


@pytest.mark.parametrize(("log", "place"), PLACES.items(), ids=range(len(PLACES)))
def test_the_place_is_the_innermost_function_of_the_server(log, place):
    """Functions of runtimes and loggers do not count, nor does the trace of another message."""
    assert [identity_of(each).place for each in anomalies(log)[1]] == [place]


def test_one_panic_does_not_hide_another():
    """Both have the same message, and come from the same node."""
    first, second = map(identity_of, anomalies(GO.format("defrag") * 2 + GO.format("compact"))[1])
    assert (first.message == second.message, matches(first, second), matches(first, first)) == (True, False, True)


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        (
            "panic: tocommit(81) is out of range [lastIndex(7)]",
            "panic: tocommit(9) is out of range [lastIndex(3)]",
            True,
        ),
        ("panic: no member 8e9e05c52164694d at 10.0.0.1:2380", "panic: no member abcdefab at 10.0.0.3:2380", True),
        ("7:M 31 Jan 2025 23:59:59.006 # failed", "9:S 01 Feb 2025 00:00:00.100 # failed", True),
        ('{"ts":"1","msg":"no entry","id":"a"}', '{"ts":"2","msg":"no entry","key":"b"}', True),
        ('{"ts":"1","msg":"no entry"}', '{"ts":"1","msg":"no snapshot"}', False),
        (NIL, INDEX, False),
    ],
)
def test_numbers_and_names_are_no_part_of_a_message(one, other, is_same):
    """Its words are."""
    first, second = (identity_of(Anomaly(checker="", kind="panic", summary="", logged=each)) for each in (one, other))
    assert matches(first, second) == is_same


def test_a_verdict_of_an_earlier_release_gets_its_message_from_the_history(monkeypatch):
    """An old verdict has no place, so it matches that message in any place, and no other message or kind."""
    history, (new,) = anomalies(GO.format("defrag"))
    monkeypatch.setattr(sightings, "_stored", lambda _: (None, history))
    old = identity_of(Anomaly(checker="", kind="panic", summary="", witness=new.witness))
    others = (
        identity_of(new),
        identity_of(Anomaly(checker="", kind="panic", summary="", logged="panic: closed channel")),
        AnomalyTraits("register.linearizable", "stale read"),
    )
    assert [matches(old, each) for each in others] == [True, False, False]


def test_an_exit_without_an_alarm_is_known_by_its_code_and_last_words(monkeypatch):
    """Two exits that differ only in a number are one bug, and none is filed under the run's stale read."""
    ends = [(1, "no snapshot 7"), (1, "no snapshot 8"), (1, "giving up"), (-11, "giving up")]
    values = [{"time_ns": 1, "born_ns": 0, "code": code, "log": [line]} for code, line in ends]
    history = History(
        [
            Op(index=at, time=at, process=f"ended:n{at}", type="ok", f=ENDED, node=f"n{at}", value=value)
            for at, value in enumerate(values)
        ]
    )
    monkeypatch.setattr(sightings, "_stored", lambda _: (None, history))
    found = (*ServerEnds().check(history).anomalies, Anomaly(checker="", kind="stale read", summary=""))
    groups = sightings.grouped(
        sightings.sightings_of(RunConfig(system="mine"), Summary(verdict="invalid", anomalies=found))
    )
    assert [[sighting.number for sighting in group.sightings] for group in groups] == [[1, 2], [3], [4], [5]]
