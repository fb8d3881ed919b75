"""A verdict quotes the messages that prove no bug, and names a known bug of the runtime."""

import msgspec
import pytest

from kingslayer.checkers.every_run.log_patterns import LogPatterns, Searched
from kingslayer.checkers.every_run.recovery import Recovery, Silence
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.notes import LogNotes
from kingslayer.history.history import History
from kingslayer.history.op import READY, SEARCHED, Op

CRASH_REPORT = "=CRASH REPORT==== 1-Jan-2027::10:00:00 ===\n  crasher:\n    initial call: db:init/1\n    exception "
RABBIT = "2027-01-01 10:00:00.1+00:00 [error] <0.9.0> "
GEN_SERVER = "** Generic server db terminating \n** When Server state == undefined\n** Reason for termination ==\n** "
ERRORS = {
    "badkey": "=ERROR REPORT====\nError in process <0.191.0> on node a@n1 with exit value:\n{{badkey,7},\n []}",
    "no function clause": CRASH_REPORT + "error: no function clause matching db:put(1)\n      in function db:run/1",
    "badarith": GEN_SERVER + "{badarith,[{db,add,2,[]}]}",
    "bad argument": f"{RABBIT}  crasher:\n{RABBIT}    pid: <0.9.0>\n{RABBIT}    exception error: bad argument",
    "badmatch": "2027-01-01T10:00:00 error: crasher: state: " + "x, " * 400 + "error: {{badmatch,1},[]}",
    "KeyError": "10:00:00.1 [error] GenServer Db terminating\n** (KeyError) key :a not found\n    db.ex:3: Db.get/1",
    "MatchError": "10:00:00.1 [error] Process #PID<0.9.0> raised an exception\n** (MatchError) no match",
}
BY_DESIGN = [
    CRASH_REPORT + "exit: {nodedown,db@n2}",
    GEN_SERVER + "{timeout,{gen_server,call,[db]}}\n10:00:01 [info] refused a request: bad argument",
    "[error] GenServer Db terminating\n** (stop) exited in: GenServer.call(Peer)\n    ** (EXIT) no process",
    "[info] the request has a badkey",
]
NO_THREAD = (
    "Exception ignored in thread started by: <bound method Thread._bootstrap of <Thread(Thread-9)>>\nMemoryError:\n"
)


def searched(log, last_start=0):
    notes = LogNotes(Alarms(object()), last_start)
    notes.read(log.encode(), 0, range(len(log)))
    value = msgspec.to_builtins(Searched(len(log), notes=notes.found()))
    return Op(index=0, time=30, process=SEARCHED, type="ok", f=SEARCHED, node="n1", key="db.log", value=value)


@pytest.mark.parametrize(("reason", "log"), ERRORS.items(), ids=ERRORS)
def test_a_programming_error_in_erlang_is_quoted_once_and_accuses_nobody(reason, log):
    log = f"ready\n{log}\n" * 3
    verdict = LogPatterns([("n1", "db.log")]).check(History([searched(log)]))
    (remark,) = verdict.reasons
    assert all(word in remark for word in (reason, "n1", "3 times", "log_patterns"))
    assert not verdict.anomalies
    assert not Alarms(object()).find(log.encode())


@pytest.mark.parametrize("log", BY_DESIGN)
def test_a_process_that_dies_of_a_fault_is_not_quoted(log):
    assert "notes" not in searched(log).value


@pytest.mark.parametrize(
    ("log", "last_start", "is_named"),
    [(NO_THREAD, 0, True), (NO_THREAD, len(NO_THREAD), False), ("MemoryError\n", 0, False)],
    ids=["logged", "restarted since", "another error"],
)
def test_a_server_that_never_recovers_is_told_of_the_bug_in_cpython(log, last_start, is_named):
    silence = msgspec.to_builtins(Silence("timed out", "running", waited_s=99, log=("GET / 200",)))
    history = History(
        [
            Op(index=0, time=1, process=READY, type="ok", f=READY, node="n1"),
            Op(index=1, time=20, process=READY, type="fail", f=READY, node="n1", value=silence),
            msgspec.structs.replace(searched(log + "GET / 200\n" * 9, last_start), index=2),
        ]
    )
    (anomaly,) = Recovery(["n1"]).check(history).anomalies
    assert ("CPython" in anomaly.summary) == is_named
