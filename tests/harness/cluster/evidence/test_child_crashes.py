"""A crash of a server's child is one anomaly, whether or not a log reports it. It has the excuses of its server."""

import asyncio
import signal
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.api.nodes import ChildCrash
from kingslayer.api.system_info import SystemInfo
from kingslayer.checkers.every_run.log_patterns import KERNEL, LogPatterns
from kingslayer.harness.cluster.evidence.child_crashes import ChildCrashes
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.units import SECOND_NS
from tests.checkers.histories import NO_CALL, Did, fault, history

NOW_NS = 9 * SECOND_NS
LOGGED = b"worker 7 was terminated by signal 11\n"
FAULTHANDLER = b'Fatal Python error: Segmentation fault\n\nCurrent thread 0x7f:\n  File "a.py", line 1 in compact\n'
ASSERTED = b"server: wal.c:7: append: Assertion `size' failed.\n"


def alarms_of(number=signal.SIGSEGV, log=b"", *, logged_s=3, name="worker", **declared):
    """Return the values of the events for a child that crashes at 3 s."""
    alarms = Alarms(SimpleNamespace(info=SystemInfo(**declared)))
    crashes = ChildCrashes([ChildCrash(NOW_NS - 3 * SECOND_NS, name, number)], NOW_NS, alarms)

    async def found():
        for alarm in alarms.find(log):
            yield alarm

    async def read(path, offset, size):
        return log[offset:][:size]

    async def main():
        matched = crashes.matched(found(), "server.log", [(0, logged_s * SECOND_NS)], len(log))
        values = [alarm.value("server.log") async for alarm in matched]
        unlogged = await crashes.unlogged(SimpleNamespace(read=read))
        return values + [alarm.value(KERNEL) | {"time_ns": dated.time_ns} for dated, alarm in unlogged]

    return asyncio.run(main())


def verdict_of(values, faults=()):
    events = [Did("log", None, None, "ok", value, NO_CALL, 9, "log:n1", "n1") for value in values]
    return LogPatterns([]).check(history([*faults, *events]))


def test_a_silent_crash_is_an_anomaly_that_names_the_key():
    (anomaly,) = verdict_of(alarms_of()).anomalies
    assert anomaly.kind == "server crashed"
    assert 'children_may_crash = ["worker"]' in anomaly.summary


@pytest.mark.parametrize(
    ("number", "log"), [(signal.SIGSEGV, LOGGED), (signal.SIGSEGV, FAULTHANDLER), (signal.SIGABRT, ASSERTED)]
)
def test_a_line_about_the_crash_stands_for_it(number, log):
    """The same line at another time is another crash."""
    assert [value["log"] for value in alarms_of(number, log)] == ["server.log"]
    assert [value["log"] for value in alarms_of(number, log, logged_s=1)] == ["server.log", KERNEL]


def test_a_fatal_error_of_v8_is_an_alarm():
    log = b"\n#\n# Fatal error in , line 0\n# Fatal JavaScript invalid size error 268435456\n#\n"
    (alarm,) = Alarms(SimpleNamespace(info=SystemInfo())).find(log)
    assert "invalid size" in alarm.line


def test_a_panic_does_not_stand_for_a_segmentation_fault():
    assert len(verdict_of(alarms_of(log=b"thread 'a' panicked at src/a.rs:1:2:\nno\n")).anomalies) == 2


@pytest.mark.parametrize(
    "log",
    [
        b'Exception in thread w:\nTraceback (most recent call last):\n  File "a.py", line 1, in a\nAssertionError\n',
        b'Exception in thread "w" java.lang.NullPointerException\n',
        b"thread 'a' panicked at src/a.rs:1:2:\nno\n",
        b"http: panic serving 10.0.0.1:7: no\n",
        b"wal.c:7:2: runtime error: signed integer overflow\n",
        b"Fatal Python error: Segmentation fault\n",
    ],
)
def test_an_alarm_that_announces_no_abort_does_not_stand_for_one(log):
    assert [value["log"] for value in alarms_of(signal.SIGABRT, log)] == ["server.log", KERNEL]


@pytest.mark.parametrize("log", [b"", LOGGED, FAULTHANDLER])
@pytest.mark.parametrize(("names", "status"), [(["worker"], "valid"), (["w*"], "valid"), (["job"], "invalid")])
def test_a_declared_child_may_crash(log, names, status):
    assert verdict_of(alarms_of(log=log, children_may_crash=names)).status == status


@pytest.mark.parametrize(
    ("names", "bugs"), [(("x264", "sqlite3"), 2), (("x264", "x265"), 2), (("worker-3", "worker-12"), 1)]
)
def test_a_childs_name_identifies_its_crash_but_for_the_number_of_a_worker(names, bugs):
    values = [value for name in names for value in alarms_of(name=name)]
    assert len(verdict_of(values).anomalies) == bugs


def test_a_declaration_must_be_a_list():
    with pytest.raises(ContractError, match="children_may_crash"):
        alarms_of(children_may_crash="worker")


def test_a_server_that_stops_by_design_may_have_a_child_that_aborts():
    assert verdict_of(alarms_of(signal.SIGABRT, stops_by_design=True)).status == "valid"
    assert verdict_of(alarms_of(signal.SIGSEGV, stops_by_design=True)).status == "invalid"


@pytest.mark.parametrize(("begin_s", "status"), [(2, "valid"), (4, "invalid")])
def test_a_fault_excuses_only_a_later_crash(begin_s, status):
    inject, heal = fault("memory", begin_s, 5, ["n1"])
    value = inject.value | {"effects": ["limits-memory"]}
    assert verdict_of(alarms_of(), [inject._replace(value=value, answer=value), heal]).status == status


def test_the_verdict_says_if_workers_were_not_watched():
    event = Did("searched", KERNEL, None, "info", None, NO_CALL, 9, "searched:n1", "n1")
    verdict = LogPatterns([]).check(history([event]))
    assert verdict.status == "valid"
    assert ["not watched" in check.why for check in verdict.checks if not check.required] == [True]
