"""The judge: an anomaly stands whatever else went wrong; what proves nothing is an error; nothing else passes."""

from __future__ import annotations

import signal
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import UNSET

from kingslayer.api.errors import ContractError
from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.harness.run import judge as module
from kingslayer.harness.run.judge import judge
from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import CONDITION, END, EXCEPTION, FINAL, GROWTH, NEMESIS, RUN, STALL, STATUS, Op
from kingslayer.history.verdict import Anomaly, Status, Verdict
from tests.checkers.lock_histories import Locks
from tests.wording import gives

ANOMALY = Anomaly(checker="fixed", kind="stale read", summary="s", witness=(0, 1))


class Fixed:
    """A checker that always says the same."""

    name = "fixed"

    def __init__(self, status: Status) -> None:
        self._status = status

    def check(self, history: History) -> Verdict:
        anomalies = (ANOMALY,) * (self._status == "invalid")
        return Verdict(status=self._status, anomalies=anomalies, engine="fixed", proved=("It is so.",))


class Crashes:
    """A checker with a bug."""

    name = "crashes"

    def __init__(self, error: Exception) -> None:
        self._error = error

    def check(self, history: History) -> Verdict:
        raise self._error


VALID, INVALID, UNKNOWN = (Fixed(status) for status in ("valid", "invalid", "unknown"))


def history(ok: int = 20, info: int = 0, faults: Sequence[tuple[str, str]] = (), end: str = "ok") -> History:
    """So many reads that were ok and info; then faults as (type of the inject, type of the heal or ""); the end."""
    events: list[Op] = []

    def add(process: int | str, kind: Any, f: str, **more: Any) -> None:
        events.append(Op(len(events), len(events), process, kind, f, **more))

    for process in range(ok + info):
        add(process, "invoke", "read")
        add(process, "ok" if process < ok else "info", "read")
    for number, types in enumerate(faults):
        for f, kind in zip(("inject", "heal"), types, strict=True):
            if kind:
                error = None if kind == "ok" else f"{f} failed"
                add(NEMESIS, "invoke", f, key=number, value={"kind": "pause"})
                add(NEMESIS, kind, f, key=number, value={"kind": "pause"}, error=error)
    if end:
        add(RUN, end, END, error="the agent of n1 ended" if end == "fail" else None)
    return History(events)


def followed(record: History, *events: dict[str, Any]) -> History:
    """Return a history with further events at its end."""
    first = len(record.events)
    return History([*record.events, *(Op(at, at, **event) for at, event in enumerate(events, first))])


GOOD = history(faults=[("ok", "ok")])
UNVERIFIED = history(faults=[("ok", "ok"), ("info", "ok")])
UNHEALED = history(faults=[("ok", "info")])
CUT_OFF = history(faults=[("ok", "")])
IDLE = history(ok=3)
BARREN = history(ok=0, info=100)


@pytest.mark.parametrize(
    ("record", "checkers", "verdict"),
    [
        (GOOD, [VALID], "valid"),
        (GOOD, [VALID, UNKNOWN], "unknown"),
        (GOOD, [UNKNOWN, INVALID, VALID], "invalid"),
        (GOOD, [], "unknown"),
        *((bad, [VALID], "error") for bad in (UNVERIFIED, UNHEALED, CUT_OFF, IDLE, BARREN)),
        *((bad, [UNKNOWN], "error") for bad in (UNVERIFIED, UNHEALED, CUT_OFF, IDLE, BARREN)),
        *((bad, [INVALID], "invalid") for bad in (UNVERIFIED, UNHEALED, CUT_OFF, IDLE, BARREN)),
    ],
)
def test_invalid_beats_error_beats_unknown_beats_valid(record: History, checkers: list[Any], verdict: str) -> None:
    """Whatever else went wrong an anomaly stands, and nothing that proves nothing passes."""
    summary = judge(record, checkers)
    assert summary.verdict == verdict
    assert bool(summary.anomalies) == (verdict == "invalid")
    assert summary.proved == (("It is so.",) if verdict == "valid" else ())
    assert (summary.error is not None) == (record is not GOOD)
    assert not summary.interrupted


@pytest.mark.parametrize(
    ("record", "facts"),
    [
        (UNVERIFIED, ["fault 1", "pause", "inject failed"]),
        (UNHEALED, ["fault 0", "pause", "heal failed"]),
        (CUT_OFF, ["fault 0", "pause", "active"]),
        (IDLE, [3]),
        (BARREN, [0, 100]),
    ],
)
def test_an_error_says_what_is_wrong(record: History, facts, wording) -> None:
    """The reason names the fault, or what is too little."""
    wording(str(judge(record, [VALID]).error), *facts)


def test_a_run_that_had_too_little_to_judge_says_so() -> None:
    """Scripts can tell a run that was merely too short from one that went wrong, and one that went wrong as well."""
    few = judge(IDLE, [VALID])
    assert few.shortfall
    assert few.error == "; ".join(few.shortfall)
    both = judge(IDLE, [VALID], errors=["the agent of n1 ended"])
    assert (both.shortfall, both.error) == (few.shortfall, f"the agent of n1 ended; {few.error}")
    assert judge(UNVERIFIED, [VALID]).shortfall == ()
    assert judge(IDLE, [VALID], of_run=False).shortfall == ()


def test_a_run_that_was_killed_is_not_blamed_for_the_fault_that_was_on(wording) -> None:
    """In a history without an end, a fault that was still on is a remark."""
    summary = judge(history(faults=[("ok", "")], end=""), [VALID])
    assert (summary.verdict, summary.error) == ("unknown", None)
    wording(summary.reasons, "fault 0", "pause", "active")
    wording(summary.reasons[0])
    assert judge(history(faults=[("info", "ok")], end=""), [VALID]).verdict == "error"
    assert judge(CUT_OFF, [VALID]).reasons == ()
    assert judge(history(end=""), [VALID], of_run=False).reasons == ()


def test_what_ended_a_run_is_in_its_history(wording) -> None:
    """A failed run proves nothing, but an anomaly stands. A run that was stopped lacks its final checks."""
    failed = history(end="fail")
    assert (judge(failed, [VALID]).verdict, judge(failed, [VALID]).error) == ("error", "the agent of n1 ended")
    assert judge(failed, [INVALID]).verdict == "invalid"
    stopped = judge(history(end="info"), [VALID])
    assert stopped.verdict == "unknown"
    wording(stopped.reasons)


@pytest.mark.parametrize(("before", "verdict", "code"), [(VALID, "unknown", 130), (INVALID, "invalid", 1)])
def test_an_interrupted_check_keeps_what_it_found(before: Fixed, verdict: str, code: int, tmp_path: Path) -> None:
    """The checkers that had finished count. The others are named, with the command that repeats them."""

    class Ponders(Fixed):
        name = "ponders"

        def check(self, history: History) -> Verdict:
            signal.raise_signal(signal.SIGTERM)
            return super().check(history)

    summary = judge(GOOD, [before, Ponders("invalid"), INVALID], store=tmp_path)
    assert (summary.verdict, summary.exit_code, len(summary.anomalies)) == (verdict, code, code == 1)
    assert any(
        gives(reason, "interrupted", "ponders, fixed", f"kingslayer check {tmp_path}") for reason in summary.reasons
    )
    assert gives(judge(GOOD, [Ponders("valid")]).reasons[0], "same command")


@pytest.mark.parametrize("error", [ValueError("bug"), RecursionError(), KeyError("k"), AssertionError()])
def test_a_checker_that_crashes_is_unknown(error: Exception) -> None:
    """A crashed checker is never valid, never hides what others found, and has its traceback shown."""
    told: list[str] = []
    summary = judge(GOOD, [VALID, Crashes(error)], warn=told.append)
    assert summary.verdict == "unknown"
    assert any("the checker crashes crashed: " + type(error).__name__ in reason for reason in summary.reasons)
    assert "Traceback" in told[0]
    assert judge(GOOD, [Crashes(error), INVALID]).verdict == "invalid"


def test_a_checker_without_memory_is_unknown(wording) -> None:
    """A lack of memory is a limit, and no crash."""
    summary = judge(GOOD, [VALID, Crashes(MemoryError())])
    assert summary.verdict == "unknown"
    wording(summary.reasons, "crashes", "memory")


def test_an_error_of_the_user_s_own_is_passed_on() -> None:
    """A checker that says whose fault it is is heard."""
    with pytest.raises(ContractError):
        judge(GOOD, [Crashes(ContractError("values must be numbers"))])


@pytest.mark.parametrize("order", [1, -1])
def test_such_an_error_takes_back_the_anomalies_of_clients_and_none_of_the_nodes(order: int) -> None:
    refusing = Crashes(ContractError("values must be numbers"))
    with pytest.raises(ContractError):
        judge(GOOD, [INVALID, refusing][::order])

    crash = Anomaly(checker="server ends", kind="server crashed", summary="s", witness=(0,))
    of_nodes = SimpleNamespace(name="server ends", check=lambda _: Verdict(status="invalid", anomalies=(crash,)))
    summary = judge(GOOD, [INVALID, of_nodes, refusing][::order])
    assert [anomaly.kind for anomaly in summary.anomalies] == ["server crashed"]
    assert "values must be numbers" in summary.reasons


def test_the_summary_holds_what_the_judge_was_told(tmp_path: Path) -> None:
    """Counts, faults, engine, seed, store and remarks come through."""
    summary = judge(GOOD, [VALID], remarks=["late"], parse_s=1.23456, seed=7, store=tmp_path)
    assert (summary.ops.invoke, summary.ops.ok, summary.engine, summary.seed) == (20, 20, "fixed", 7)
    assert (summary.store, summary.reasons, summary.seconds.parse) == (str(tmp_path), ("late",), 1.235)
    assert [(fault.kind, fault.verified) for fault in summary.faults] == [("pause", True)]
    assert judge(GOOD, [VALID], errors=["no logs"]).error == "no logs"
    assert judge(GOOD, [VALID]).store is None


@pytest.mark.parametrize(("late", "verdict"), [([], "valid"), (["n1", "n2"], "valid"), (["n1", "n2", "n3"], "error")])
def test_a_cluster_that_is_lost_for_good_is_an_error(late: list[str], verdict: str) -> None:
    """Where some node serves again the rest is a remark; where none does, nobody could look at what was kept."""
    events = list(GOOD.events)
    last = events[-1]
    mark = {"process": "run", "f": "final", "type": "invoke", "value": {"late": late, "nodes": 3}}
    events.append(Op(index=last.index + 1, time=last.time + 1, **mark))  # type: ignore[arg-type]
    summary = judge(History(events, "run"), [VALID])
    assert (summary.verdict, bool(summary.error)) == (verdict, verdict == "error")
    assert summary.cause is (Cause.NOT_RECOVERED if summary.error else None)
    assert judge(History(events, "run"), [INVALID]).verdict == "invalid"
    assert judge(followed(GOOD, {"process": RUN, "type": "invoke", "f": FINAL}), [VALID]).verdict == "valid"


def test_a_node_that_changed_is_an_error(wording) -> None:
    """The faults have left something behind, or somebody else has changed the node."""
    same, other = ({"process": "run", "type": "info", "f": CONDITION, "node": node} for node in ("n1", "n2"))
    assert judge(followed(GOOD, same), [VALID]).verdict == "valid"
    summary = judge(followed(GOOD, same, other | {"error": "a rule is left"}), [VALID])
    wording(summary.error, "n2", "a rule is left")


def test_a_status_that_a_mistake_hid_to_the_end_is_an_error(wording) -> None:
    """A second leader could not be seen. One answer afterwards shows that the mistake was passing."""

    def status(node: str, kind: str) -> dict[str, Any]:
        return {"process": f"status:{node}", "type": kind, "f": STATUS, "node": node}

    def raised(during: str) -> dict[str, Any]:
        value = {"during": during, "traceback": ""}
        return {"process": EXCEPTION, "type": "info", "f": EXCEPTION, "value": value, "error": "KeyError: 7"}

    told = [status("n1", "ok"), status("n1", "info"), status("n2", "info"), status("n2", "ok"), status("n2", "invoke")]
    ready = {"process": "ready:n2", "type": "fail", "f": "ready", "node": "n2"}
    done = {"process": RUN, "type": "ok", "f": FINAL}
    summary = judge(followed(GOOD, raised(STATUS), *told, ready, done), [VALID])
    wording(summary.error, "n1", "KeyError: 7")
    for more in (
        [raised(STATUS), *told, status("n1", "ok"), done],
        [raised(STATUS), *told],
        [raised("read"), *told, done],
        [*told, done],
    ):
        assert judge(followed(GOOD, *more), [VALID]).verdict == "valid"


def test_the_longest_stall_is_a_remark(wording) -> None:
    """Others are counted, but not those at the same time: one machine may carry the harness and all nodes."""

    def stall(begin_s: float, end_s: float, node: str | None = None) -> dict[str, Any]:
        value = {"begin_ns": round(begin_s * 1e9), "end_ns": round(end_s * 1e9)}
        return {"process": STALL, "type": "info", "f": STALL, "node": node, "value": value}

    (alone,) = judge(followed(GOOD, stall(3, 5), stall(4, 5.5, "n1")), [VALID]).reasons
    wording(alone, "2.00", "3.00")
    (several,) = judge(followed(GOOD, stall(0, 1), stall(3, 5, "n1"), stall(8, 9), stall(4, 5)), [VALID]).reasons
    wording(several, "n1", "2.00", "3.00", 2)


@pytest.mark.parametrize(("family", "effects"), [("crash-point", []), ("query-reset", [Effect.LOSES_SERVICE.value])])
def test_a_run_in_which_no_point_was_reached_is_no_evidence(family, effects) -> None:
    """Its pattern may match nothing. Only the failpoints of servers are listed in a file."""
    events = list(history().events)
    for kind, error in (("invoke", None), ("fail", "n1 did not reach a site")):
        events.append(
            Op(
                len(events),
                len(events),
                NEMESIS,
                kind,
                "inject",
                key=0,
                value={"kind": family, "within_s": 1, "effects": effects},
                error=error,
            )
        )
    summary = judge(History(events), [VALID])
    assert (summary.verdict, summary.cause) == ("error", Cause.FAULT_MISSED)
    assert ("sites.json" in summary.error) == (family == "crash-point")


def test_a_fault_that_did_its_work_without_a_hit_is_a_remark(wording) -> None:
    """A fault without a hit counts as verified, so a reader must be told what it lacks."""
    events, value = list(history().events), {"kind": "lag", "hits": {}, "note": "n1 did not reach a site"}
    for kind in ("invoke", "ok"):
        events.append(Op(len(events), len(events), NEMESIS, kind, "inject", key=0, value=value))
    wording(judge(History(events), [VALID]).reasons, "fault 0", "lag", "n1 did not reach a site")


@pytest.mark.parametrize(("others", "verdict", "cause"), [(1, "valid", None), (0, "error", Cause.FAULT_MISSED)])
def test_a_fault_that_did_not_come_is_a_remark(others, verdict, cause, wording) -> None:
    """A reader is told why it did not come. The run is an error only if no other fault came either."""
    events = list(history(faults=[("ok", "ok")] * others).events)
    value = {"kind": "pause"}
    for kind, error in (("invoke", None), ("fail", "no election for 5 s")):
        events.append(Op(len(events), len(events), NEMESIS, kind, "await", key=3, value=value, error=error))  # type: ignore[arg-type]
    summary = judge(History(events), [VALID])
    assert (summary.verdict, len(summary.faults), summary.cause) == (verdict, others, cause)
    wording(summary.reasons, "fault 3", "pause", "no election for 5 s")


def test_a_slow_check_without_compiled_kernels_says_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    """The warning comes only if the check was slow and the kernels are not compiled."""
    monkeypatch.setattr(module, "COMPILED", True)
    told: list[str] = []
    judge(GOOD, [VALID], parse_s=60, warn=told.append)
    monkeypatch.setattr(module, "COMPILED", False)
    judge(GOOD, [VALID], parse_s=1, warn=told.append)
    assert told == []
    judge(GOOD, [VALID], parse_s=60, warn=told.append)
    assert gives(told[0], "compiler")


def test_reading_and_checking_are_slow_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "COMPILED", False)
    monkeypatch.setattr(module, "time", SimpleNamespace(perf_counter=iter([100, 107]).__next__))
    told: list[str] = []
    judge(GOOD, [VALID], parse_s=6, warn=told.append)
    assert gives(told, "13 s")


def says(status: Status, **fields: Any) -> Any:
    """Return a checker that always gives this verdict."""
    return SimpleNamespace(name="says", check=lambda _: Verdict(status=status, **fields))


def nemesis(f: str, kind: str, number: int = 0, **value: Any) -> list[dict[str, Any]]:
    """Return the two events of one step of a fault."""
    call = {"process": NEMESIS, "f": f, "key": number, "value": {"kind": "pause", **value}}
    return [call | {"type": "invoke"}, call | {"type": kind, "error": None if kind == "ok" else "no leader"}]


def test_the_checks_of_a_checker_add_up_to_its_status() -> None:
    """One is added only if they do not. Either an anomaly or the status invalid makes it fail."""
    own = checks.passed("own", reads=1)
    assert "says" not in [check.name for check in judge(GOOD, [says("valid", checks=(own,))]).checks]
    assert judge(GOOD, [says("unknown", checks=(own,))]).verdict == "unknown"
    assert judge(GOOD, [says("invalid", checks=(own,))]).verdict == "invalid"
    assert judge(GOOD, [says("unknown", anomalies=(ANOMALY,))]).verdict == "invalid"


def test_an_undecided_check_has_the_reason_and_the_cause_of_its_checker() -> None:
    summary = judge(GOOD, [says("unknown", reasons=("slow",), cause=Cause.TOO_SLOW)])
    assert summary.checks[0] == checks.not_checked("says", "slow", Cause.TOO_SLOW)
    assert judge(GOOD, [UNKNOWN]).checks[0].cause is Cause.UNDECIDED


@pytest.mark.parametrize(
    ("record", "result"), [(GOOD, "passed"), (history(), "not applicable"), (UNVERIFIED, "not checked")]
)
def test_a_run_has_one_check_of_its_faults(record: History, result: str) -> None:
    assert [check.result for check in judge(record, [VALID]).checks if check.name == "faults"] == [result]


def test_without_clients_the_answered_statuses_are_the_evidence() -> None:
    polls = [{"process": "status:n1", "type": kind, "f": STATUS} for kind in ("invoke", "ok", "invoke", "info")]
    summary = judge(followed(history(ok=0), *polls), [VALID], of_run=False)
    assert (summary.verdict, summary.checks[0].counts, summary.reasons) == ("valid", {"statuses": 1}, ())


def test_an_imported_history_without_a_success_says_why_it_has_no_verdict(wording) -> None:
    """A checker that is undecided has its own reasons."""
    summary = judge(BARREN, [VALID], of_run=False)
    assert summary.verdict == "unknown"
    wording(summary.reasons, 100)
    assert judge(BARREN, [UNKNOWN], of_run=False).reasons == ()


def test_an_anomaly_silences_only_the_advice_to_run_for_longer() -> None:
    others = [says("unknown", reasons=("longer",), cause=Cause.TOO_FEW_OPERATIONS), says("unknown", reasons=("odd",))]
    assert judge(GOOD, others).reasons == ("longer", "odd")
    assert judge(GOOD, [*others, INVALID]).reasons == ("odd",)


def test_the_anomalies_of_a_run_get_their_circumstances() -> None:
    """After a crash of a checker, the holds are not read again."""
    record = Locks().grant(1, 1.0, 1.1).ask(1, "release", 5.0, 5.1).history()
    anomaly = Anomaly(checker="says", kind="double grant", summary="s", witness=(0, 3), key="l")
    checkers = [says("invalid", anomalies=(anomaly,)), Holders(lambda events: holds(events, LOCKS)["l"])]
    assert judge(record, checkers).anomalies[0].circumstances.life_cycles == ("release when expired",)
    assert judge(record, [*checkers, Crashes(KeyError())]).anomalies[0].circumstances.life_cycles == ()
    assert judge(record, checkers, of_run=False).anomalies == (anomaly,)


def test_errors_without_a_fault_are_shown_only_for_a_run() -> None:
    """An imported history need not record its faults."""
    call = {"process": 0, "f": "read"}
    record = followed(history(), call | {"type": "invoke"}, call | {"type": "info", "error": "status 500"})
    assert gives(judge(record, [VALID]).errors_without_fault, "read", "status 500")
    assert judge(record, [VALID], of_run=False).errors_without_fault == ()


def test_the_summary_has_promises_only_if_there_are_any() -> None:
    assert judge(GOOD, [VALID], promises={"reads": "linearizable"}).promises == {"reads": "linearizable"}
    assert judge(GOOD, [VALID]).promises is UNSET


def test_a_repeated_remark_is_counted() -> None:
    repeated, single = judge(GOOD, [VALID], remarks=["late", "odd", "late"]).reasons
    assert (gives(repeated, "late", 2), single) == (True, "odd")


def test_a_failure_keeps_its_cause() -> None:
    """One that has none is blamed on the environment."""
    cause = Cause.CONTRACT_BROKEN
    end = {"process": RUN, "type": "fail", "f": END, "value": {"cause": cause.value}}
    assert judge(followed(history(end=""), end), [VALID]).cause is cause
    assert judge(GOOD, [VALID], errors=[Problem(cause, "why")]).cause is cause
    assert judge(history(end="fail"), [VALID]).cause is Cause.ENVIRONMENT_FAILED
    assert judge(GOOD, [VALID], errors=["why"]).cause is Cause.ENVIRONMENT_FAILED


def test_missed_faults_are_no_error_if_the_run_was_stopped_or_a_checker_reports_them() -> None:
    completed, stopped = (followed(history(end=end), *nemesis("await", "fail")) for end in ("ok", "info"))
    assert judge(completed, [VALID]).verdict == "error"
    assert judge(stopped, [VALID]).verdict == "unknown"
    assert judge(completed, [says("unknown", cause=Cause.FAULT_MISSED)]).verdict == "unknown"


def test_an_error_says_whether_the_faults_were_skipped_or_harmless(wording) -> None:
    """Only an injection can wait for a failpoint, and only if it says so."""
    skipped = nemesis("await", "fail", within_s=1)
    wording(judge(followed(history(), *skipped), [VALID]).error, "injected")
    foreign = {"process": "other", "type": "invoke", "f": "inject"}
    harmless = [*nemesis("inject", "ok", hits={}), *nemesis("heal", "ok")]
    wording(judge(followed(history(), *harmless, foreign), [VALID]).error, "struck")


def test_more_than_two_missed_faults_are_counted(wording) -> None:
    first, second, third = (nemesis("await", "fail", number) for number in (5, 6, 7))
    assert len(judge(followed(GOOD, *first, *second), [VALID]).reasons) == 2
    wording(judge(followed(GOOD, *first, *second, *third), [VALID]).reasons, "fault 5", 2)


@pytest.mark.parametrize("traceback", ["", "line 4"])
def test_a_remark_points_to_a_traceback_only_if_there_is_one(traceback: str) -> None:
    raised = {"process": EXCEPTION, "type": "info", "f": EXCEPTION, "node": "n1", "error": "KeyError: 7"}
    (remark,) = judge(followed(GOOD, raised | {"value": {"during": "read", "traceback": traceback}}), [VALID]).reasons
    assert gives(remark, "read", "n1", "KeyError: 7")
    assert gives(remark, "traceback") == bool(traceback)


def test_growth_without_clients_is_a_remark(wording) -> None:
    grew = {"process": f"{GROWTH}:n1", "type": "info", "f": GROWTH, "node": "n1", "value": {"memory": 300_000}}
    wording(judge(followed(GOOD, grew), [VALID]).reasons, "n1", "memory", 292)
