"""Servers that end although the harness did not end them."""

from __future__ import annotations

import signal
from collections.abc import Sequence

import pytest

from kingslayer.checkers.every_run.server_ends import ServerEnds, interference
from kingslayer.history.history import History
from kingslayer.history.op import END, ENDED, FINAL, LOG, READY, RESTARTED, RUN, STATUS
from kingslayer.platforms.signals import SIGKILL, Signals
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, fault, stall
from tests.checkers.histories import history as events_of


def history(code: int, *faults: list[Did], at_s: float = 5.0, **more) -> History:
    """Return a run in which the server of n1 ended. Without `born_ns`, it is a run from before 0.3.0."""
    value = {"time_ns": round(at_s * SECOND_NS), "code": code, **more}
    return events_of([*faults, Did(ENDED, answer=value, begin=float("-inf"), end=20, process="ended:n1", node="n1")])


@pytest.mark.parametrize("code", [1, 2, -signal.SIGSEGV, -signal.SIGABRT, -60])
def test_a_crash_before_the_first_fault_is_an_anomaly(code: int) -> None:
    """The server ended by itself while nothing was wrong. In an old run, a later end may have been by design."""
    (anomaly,) = ServerEnds().check(history(code, fault("pause", 6, 7))).anomalies
    assert anomaly.kind == "server crashed"
    for earlier in (fault("pause", 2, 3), [stall(2, 4)]):
        assert ServerEnds().check(history(code, earlier)).status == "unknown"
    assert ServerEnds().check(history(code, [stall(6, 8)])).status == "invalid"


def test_a_server_that_ends_without_an_error_in_an_old_run_is_undecided(wording) -> None:
    """Such a run could not say that its servers exit by design."""
    verdict = ServerEnds().check(history(0))
    assert verdict.status == "unknown"
    wording(verdict.reasons, "n1", 0, "5.00")


def kinds(code: int, *parts: list[Did], **more) -> list[str]:
    """Return the anomalies of a run in which a server that had run from the beginning ended at 5 s."""
    return [each.kind for each in ServerEnds().check(history(code, *parts, **{"born_ns": 0} | more)).anomalies]


def with_effect(effect: str, begin: float, end: float, node: str = "n1", **ended: str) -> list[Did]:
    """Return a fault that had this effect."""
    value = {"kind": "some", "nodes": [node], "effects": [effect]}
    return [each._replace(value=value, answer=value) for each in fault("some", begin, end, **ended)]


CRASH = ["server crashed"]
PAUSE = fault("pause", 2, 3, ["n1"])
ABORT = -signal.SIGABRT


@pytest.mark.parametrize("code", [0, 2, ABORT, -signal.SIGSEGV])
@pytest.mark.parametrize("effect", ["pauses", "kills", "restarts", "cuts-links", "skews-clocks", "compacts"])
def test_an_end_that_no_fault_explains_is_an_anomaly(code: int, effect: str) -> None:
    """A server must survive these faults, during them and afterwards, unless its system says that it need not."""
    assert kinds(code, with_effect(effect, 2, 3)) == kinds(code, with_effect(effect, 2, 6)) == CRASH
    assert kinds(code, with_effect(effect, 2, 3), is_excused=True) == kinds(code, is_excused=True) == []


@pytest.mark.parametrize("code", [0, 2, ABORT])
@pytest.mark.parametrize(
    "effect", ["fails-calls", "fails-disk", "limits-memory", "signals", "damages-data", "loses-service"]
)
def test_a_fault_excuses_the_server_that_has_met_it(code: int, effect: str) -> None:
    """A fault does not excuse another node, an earlier end, or the server that its heal has started."""
    assert kinds(code, with_effect(effect, 2, 6)) == kinds(code, with_effect(effect, 2, 3)) == []
    assert kinds(code, with_effect(effect, 2, 6, "n2")) == kinds(code, with_effect(effect, 6, 7)) == CRASH
    assert kinds(code, with_effect(effect, 2, 3), born_ns=4 * SECOND_NS) == CRASH
    assert kinds(code, with_effect(effect, 2, 3, heal="info"), born_ns=4 * SECOND_NS) == []


@pytest.mark.parametrize("effect", ["replaces-node"])
def test_a_server_may_exit_while_it_is_removed_or_its_disk_is_slow(effect: str) -> None:
    """A removal or a slow disk excuses no abort, no other node, and no exit after the heal."""
    assert kinds(0, with_effect(effect, 2, 6)) == kinds(1, with_effect(effect, 2, 6)) == []
    assert kinds(ABORT, with_effect(effect, 2, 6)) == CRASH
    assert kinds(1, with_effect(effect, 2, 6, "n2")) == kinds(1, with_effect(effect, 2, 3)) == CRASH


def test_an_end_that_the_machine_or_a_stranger_may_have_caused_is_undecided() -> None:
    """A port was taken, a shell passed on a SIGKILL, or the signal that stopped the run reached the server."""
    stopped = [Did(END, kind="info", begin=NO_CALL, end=21, process=RUN)]
    assert kinds(1, PAUSE, shortage="address in use") == kinds(137, PAUSE) == kinds(0, PAUSE, stopped) == []
    assert kinds(134, PAUSE) == kinds(1, PAUSE, stopped) == CRASH
    assert kinds(1, shortage="too many open files") == []
    for code, more in ((137, {}), (1, {"shortage": "address in use"}), (1, {"shortage": "no space left"})):
        assert ServerEnds().check(history(code, PAUSE, born_ns=0, **more)).status == "unknown"


@pytest.mark.parametrize(
    "served",
    [
        Did("read", begin=4.2, end=4.3, node="n1"),
        Did(READY, begin=NO_CALL, end=4.3, process="ready:n1", node="n1"),
        Did(STATUS, begin=NO_CALL, end=4.3, process="status:n1", node="n1"),
    ],
    ids=lambda did: did.f,
)
def test_a_busy_port_excuses_only_a_restarted_server_that_never_served(served) -> None:
    """A server that has served got its port, so the line is an old one."""

    def status(*parts, code=ABORT, born_s=4):
        return (
            ServerEnds().check(history(code, *parts, born_ns=int(born_s * SECOND_NS), shortage="address in use")).status
        )

    kill = fault("kill", 2, 4.1, ["n1"])
    assert status(kill) == status(kill, [served._replace(node="n2")]) == status(kill, [served], born_s=4.5) == "valid"
    assert status(kill, [served]) == status(kill, code=-signal.SIGSEGV) == "invalid"
    assert status(fault("kill", 2, 4.1, ["n2"])) == "unknown"


def test_a_start_script_may_end_if_its_daemon_serves() -> None:
    """Only a later answer of the same node, before any fault has restarted it, shows that."""
    assert kinds(0, [Did("read", begin=6, end=7, node="n1")]) == []
    assert kinds(0, [Did("read", begin=6, end=7, node="n2")], [Did("read", begin=4, end=7, node="n1")]) == CRASH
    assert kinds(0, fault("kill", 5.5, 5.8), [Did("read", begin=6, end=7, node="n1")]) == CRASH


@pytest.mark.parametrize(("node", "expected"), [("n1", CRASH), ("n2", [])])
def test_an_answer_after_the_supervisors_restart_shows_no_daemon(node: str, expected: list[str]) -> None:
    """The restart is recorded when the server is ready, which may be after its first answer."""
    restart = Did(RESTARTED, begin=float("-inf"), end=8, process=f"{RESTARTED}:{node}", node=node)
    assert kinds(0, [Did("read", begin=6, end=7, node="n1"), restart]) == expected


def test_a_panic_and_its_exit_are_one_anomaly() -> None:
    """The end counts only if the checker of logs does not have its alarm."""
    line = {"log": "server.log", "pattern": "panic", "line": "panic: a"}
    logged = [Did(LOG, answer=line, begin=NO_CALL, end=21, process="log:n1", node="n1")]
    assert kinds(2, PAUSE, logged, alarm="panic: a") == []
    harmless = [logged[0]._replace(answer=line | {"is_excused": True})]
    assert kinds(-signal.SIGSEGV, PAUSE, harmless, alarm="panic: a") == CRASH
    assert kinds(2, PAUSE, logged, alarm="panic: b") == kinds(2, PAUSE, logged) == CRASH


@pytest.mark.parametrize("number", [SIGKILL, signal.SIGTERM])
def test_a_signal_from_outside_accuses_nobody_and_is_no_pass(number: signal.Signals, wording) -> None:
    """Somebody else killed the server, so the run is an error and not an anomaly."""
    killed = history(-number)
    assert ServerEnds().check(killed).status == "valid"
    wording(interference(killed)[0], "n1", number.name, "5.00")
    assert interference(history(-signal.SIGSEGV)) == []


def test_a_lost_machine_is_interference(wording) -> None:
    """A container that was removed in the middle of a run is an error of the run."""
    lost = Did(ENDED, kind="info", begin=float("-inf"), end=20, process="ended:n1", node="n1", error="the agent ended")
    wording(interference(events_of([lost])), "the agent ended")


def loop(
    code: int = 1, ends_s: Sequence[int] = (11, 12, 13), late: Sequence[str] = (), kind: str = "kill", more=()
) -> list[str]:
    """Return the anomalies of a run whose final phase begins at 10 s."""
    final = Did(FINAL, value={"late": [*late], "nodes": 3}, begin=10, end=10.5, process=RUN)
    values = [{"time_ns": at_s * SECOND_NS, "code": code} for at_s in ends_s]
    ends = [Did(ENDED, answer=each, begin=float("-inf"), end=20, process="ended:n1", node="n1") for each in values]
    return [each.kind for each in ServerEnds().check(events_of([fault(kind, 2, 3), final, *ends, *more])).anomalies]


def test_three_crashes_in_a_recovered_cluster_are_a_loop() -> None:
    """A server may end while it waits for the others. Damage is no excuse after its heal has replaced the node."""
    assert loop() == loop(kind="damage") == ["restart loop"]
    assert loop(ends_s=(9, 12, 13)) == loop(late=["n2"]) == loop(0) == loop(-SIGKILL) == []


def test_only_a_stall_among_the_crashes_excuses_a_loop() -> None:
    assert loop(more=[stall(11.2, 11.9)]) == []
    assert loop(more=[stall(15, 16)]) == ["restart loop"]


def test_a_lost_service_does_not_excuse_a_segmentation_fault() -> None:
    """No server ends like that on purpose."""
    assert kinds(-signal.SIGSEGV, with_effect("loses-service", 2, 6)) == CRASH


def test_different_crashes_of_one_node_are_different_anomalies() -> None:
    """A known bug cannot hide the next bug. Ends that differ only in a number are one."""
    told = (
        (3, "cache 1 is full"),
        (3, "cache 2 is full"),
        (3, "index is corrupt"),
        (-signal.SIGSEGV, "cache 1 is full"),
    )
    values = ({"time_ns": at, "code": code, "born_ns": 0, "log": [line]} for at, (code, line) in enumerate(told))
    ends = [Did(ENDED, answer=value, begin=NO_CALL, end=20, process="ended:n1", node="n1") for value in values]
    assert len(ServerEnds().check(events_of(ends)).anomalies) == 3


def broken_disk(trouble: str) -> list[Did]:
    value = {"kind": "disk", "trouble": trouble, "nodes": ["n1"], "effects": ["fails-disk"]}
    return [each._replace(value=value, answer=value) for each in fault("disk", 2, 6)]


@pytest.mark.parametrize("shortage", ["", "No space left"])
def test_a_full_disk_excuses_no_segmentation_fault(shortage: str) -> None:
    """It excuses a bus error and an abort, and a failed disk excuses all of them."""
    full = broken_disk("full")
    nil_pointer = "panic: runtime error: invalid memory address or nil pointer dereference"
    assert kinds(-signal.SIGSEGV, full, shortage=shortage) == CRASH
    assert kinds(-signal.SIGSEGV, full, shortage=shortage, mistake="KeyError: 7") == CRASH
    assert kinds(2, full, shortage=shortage, alarm=nil_pointer) == CRASH
    for code, disk in ((-Signals.SIGBUS, full), (ABORT, full), (-signal.SIGSEGV, broken_disk("read-only"))):
        assert ServerEnds().check(history(code, disk, born_ns=0, shortage=shortage)).status == "valid"


def test_an_excused_panic_hides_no_later_segmentation_fault() -> None:
    panic = {"log": "server.log", "pattern": "panic", "line": "panic: cannot write"}
    logged = [Did(LOG, answer=panic, begin=NO_CALL, end=20, process="log:n1", node="n1")]
    assert kinds(-signal.SIGSEGV, broken_disk("full"), logged, alarm=panic["line"]) == CRASH


def aborted(error: str) -> Did:
    value = {"time_ns": 5 * SECOND_NS, "code": ABORT, "born_ns": 0, "error": error, "error_trace": ["main"]}
    return Did(ENDED, answer=value, begin=NO_CALL, end=20, process="ended:n1", node="n1")


def test_each_different_excused_crash_is_listed_with_its_excuse() -> None:
    ends = map(aborted, ("no log", "no log", "no cache"))
    verdict = ServerEnds().check(events_of([broken_disk("full"), *ends]))
    crashes = [check.crash for check in verdict.checks]
    assert [(crash.node, "no cache" in crash.what, crash.count) for crash in crashes] == [
        ("n1", False, 2),
        ("n1", True, 1),
    ]
    assert all("fault 0 (disk)" in crash.excuse for crash in crashes)
