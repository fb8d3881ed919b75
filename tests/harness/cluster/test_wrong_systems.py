"""Mistakes in a user's System are told as such, with the line; a correct System in the same place is left alone."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.signals.hooks import hook
from kingslayer.history.unexpected import exceptions
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests.harness import rude_system, virtual_runs, wrong_systems
from tests.harness.silent import Silent
from tests.seeds import seed_count
from tests.virtual_time import run
from tests.wording import gives

HERE = "tests.harness.wrong_systems"

HABITS = [
    ("LeaderByAddress", "election", ["election.leader", "'192.0.2.1'"], "candidate"),
    ("VersionsAsRevisions", "watch", ["watch.put"], "greater"),
    ("OneLeaseForEachClient", "lease", ["leases.grant", "{'id': "], "id"),
    ("ClaimsOfNode", "task-claim", ["tasks.claim", "{'task': "], "worker"),
]
"""Facets with mistakes that a bug of the system could also cause."""


def boot(system: Memory) -> None:
    """Boot a system on two nodes."""

    async def whole() -> None:
        cluster = Cluster(MemoryBackend("test"), system, ["n1", "n2"])
        await cluster.up([])
        await cluster.boot()

    run(whole())


def test_the_correct_system_boots() -> None:
    """The system that the wrong ones are made of passes the same questions."""
    boot(type("Mine", (Memory,), {})())


@pytest.mark.parametrize(
    ("system", "facts", "hint_facts"),
    [
        ("BootWithTypo", ["BootWithTypo.boot", "AttributeError", "strat", "wrong_systems.py"], ["strat"]),
        ("StatusAsDict", ["StatusAsDict.status", "{'role': 'leader'}"], ["kingslayer.NodeStatus"]),
        ("AddressAsLeader", ["NodeStatus"], ["n1", "n2"]),
        ("UnknownRole", ["NodeStatus"], ["leader", "follower", "candidate", "learner"]),
        ("ReadyWithoutReturn", ["ReadyWithoutReturn.ready", "None"], []),
        ("DigestWithoutState", ["DigestWithoutState.digest", "None"], ["kingslayer.NodeDigest"]),
        ("StatusWithTypo", ["StatusWithTypo.status", "KeyError: 'rolle'", "wrong_systems.py"], ['["rolle"]']),
    ],
)
def test_a_mistake_in_a_system_ends_the_boot(system: str, facts, hint_facts, wording) -> None:
    """The error names the class, the method, what it did, and the line to correct."""
    with pytest.raises(ContractError) as caught:
        boot(getattr(wrong_systems, system)())
    wording(caught.value.message, *facts)
    wording(caught.value.hint, *hint_facts)


def test_an_exception_of_a_shipped_system_is_a_bug_of_kingslayer() -> None:
    """The exception comes through as it is, so that the command asks for a report."""
    with pytest.raises(ZeroDivisionError), hook(Memory(), "boot"):
        raise ZeroDivisionError


@pytest.mark.parametrize(("system", "method"), [("WrongConstructor", "__init__"), ("InstallWithoutReturn", "install")])
def test_a_mistake_before_the_boot_is_told(system: str, method: str) -> None:
    """The constructor and `install` are the user's code, too."""
    with pytest.raises(ContractError) as caught:
        Testbed.open(RunConfig(system=f"{HERE}:{system}"), Silent())
    assert gives(caught.value, f"{system}.{method}")


def test_an_exception_of_a_client_is_told_with_its_line_and_its_traceback(tmp_path: Path) -> None:
    """The verdict names the first one of each kind; the history keeps where it came from."""
    config = RunConfig(system=f"{HERE}:WrongWrites", time_limit_s=1, rate=500)
    summary, history = virtual_runs.run(config, tmp_path)
    assert summary.verdict == "error"
    (reason,) = [reason for reason in summary.reasons if "raised" in reason]
    assert gives(reason, "write", "TypeError", "concatenate")
    (raised,) = exceptions(history)
    assert raised.during == "write"
    assert f"at {Path(wrong_systems.__file__).name}:" in raised.error
    assert 'await self.correct.write("key " + value, value)' in raised.traceback
    assert "worker.py" not in raised.traceback


def test_a_mistake_in_a_restart_ends_the_run(tmp_path: Path) -> None:
    """The System cannot start its servers again, so there is nothing to wait for."""
    config = RunConfig(system=f"{HERE}:RestartWithTypo", time_limit_s=600, nemesis=("kill",), interval_s=2)
    with pytest.raises(ContractError) as caught:
        virtual_runs.run(config, tmp_path)
    assert gives(caught.value, "RestartWithTypo.start", "AttributeError", "'strat'")


def test_a_status_that_fails_to_the_end_is_no_pass(tmp_path: Path) -> None:
    """Nobody could see a second leader, so the run is an error that names the nodes and the line."""
    config = RunConfig(system=f"{HERE}:ForgetfulStatus", time_limit_s=3, rate=200)
    summary, _ = virtual_runs.run(config, tmp_path)
    assert summary.verdict == "error"
    assert gives(str(summary.error), "status", "n1, n2, n3, n4, n5", "second leader")
    assert "KeyError: 'leader' at wrong_systems.py:" in str(summary.error)


def test_a_status_that_fails_for_a_while_is_a_remark(tmp_path: Path) -> None:
    """A node under faults may answer with anything."""
    config = RunConfig(system=f"{HERE}:BrieflyForgetfulStatus", time_limit_s=5, rate=200)
    summary, _ = virtual_runs.run(config, tmp_path)
    assert (summary.verdict, summary.error) == ("valid", None)
    assert any(reason.startswith("the method status raised KeyError: 'leader'") for reason in summary.reasons)


def test_a_digest_that_does_not_name_its_state_accuses_nobody(tmp_path: Path) -> None:
    """Replicas that lag would differ "at the same state". The verdict tells what is wrong instead."""
    config = RunConfig(system=f"{HERE}:ConstantState", time_limit_s=2, rate=200)
    summary, _ = virtual_runs.run(config, tmp_path)
    assert summary.verdict == "valid"
    assert any("ConstantState.digest returned NodeDigest(at=0" in reason for reason in summary.reasons)


@pytest.mark.parametrize(
    ("system", "workload", "facts", "hint"),
    [
        ("ValuesAsText", "register", ["register.read", " '"], "type"),
        ("ValuesAsText", "append", ["register.read", "'["], "type"),
        ("ZeroForNothing", "register", ["register.read", 0], "None"),
        ("ExtendWithoutReturn", "lock", ["SilentLock.extend", "None", "bool"], "False"),
        ("ReentrantByNode", "lock", ["Grant(key="], "identity"),
        *HABITS,
    ],
)
def test_a_facet_that_breaks_a_rule_ends_the_run(
    tmp_path: Path, system: str, workload: str, facts, hint: str, wording
) -> None:
    """The error names the method, what it returned and the rule. The system is not accused."""
    config = RunConfig(system=f"{HERE}:{system}", workload=workload, time_limit_s=8, rate=500)
    with pytest.raises(ContractError) as caught:
        virtual_runs.run(config, tmp_path)
    assert gives(caught.value.message, *facts)
    wording(caught.value.hint, hint)


@pytest.mark.parametrize(("system", "workload", "facts", "hint"), HABITS)
def test_a_short_run_accuses_nobody_for_a_facet(tmp_path: Path, system: str, workload: str, facts, hint: str) -> None:
    """One answer that breaks a rule is enough, if there are too few others to show that the facet is correct."""
    verdicts = set()
    for seed in range(seed_count(6)):
        config = RunConfig(system=f"{HERE}:{system}", workload=workload, time_limit_s=0.3 * seed, rate=20, seed=seed)
        with contextlib.suppress(ContractError):
            verdicts.add(virtual_runs.run(config, tmp_path)[0].verdict)
    assert verdicts <= {"valid", "error"}


@pytest.mark.parametrize("seed", range(5))
def test_re_entrant_locks_are_not_accused(tmp_path: Path, seed: int) -> None:
    """A client that takes its own lock again gets it, and the same id. That is no double grant."""
    config = RunConfig(system=f"{HERE}:ReentrantByClient", workload="lock", time_limit_s=20, rate=500, seed=seed)
    summary, _ = virtual_runs.run(config, tmp_path)
    assert (summary.verdict, summary.anomalies) == ("valid", ())


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt, ZeroDivisionError])
@pytest.mark.parametrize("method", ["install", "boot", "ready", "status", "start"])
def test_whatever_a_method_raises_at_the_boot_is_its_authors_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, error: type[BaseException]
) -> None:
    """No exception of a System ends the harness without a word."""
    rude = "boot" if method == "start" else method
    with pytest.raises(ContractError) as caught:
        rudely(monkeypatch, tmp_path, method, error, calls=1)
    assert gives(caught.value, f"Rude.{rude}", f"{error.__name__}: 0", "rude_system.py")


@pytest.mark.parametrize(("method", "verdict"), [("status", "error"), ("open", "valid"), ("read", "unknown")])
def test_a_method_that_calls_exit_later_does_not_end_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, verdict: str
) -> None:
    """There is a verdict, and it names the exception with its line. Clients that are open do the final reads."""
    summary = rudely(monkeypatch, tmp_path, method, SystemExit, calls=12)
    assert summary.verdict == verdict
    assert f"{method} raised SystemExit: 0 at rude_system.py:" in f"{summary.error} {summary.reasons}"


@pytest.mark.parametrize(("method", "calls", "verdict"), [("ready", 12, "unknown"), ("open", 1, "error")])
def test_a_mistake_that_hides_the_system_accuses_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, calls: int, verdict: str
) -> None:
    """No node seems to serve, or no operation succeeds, but that is no proof of anything."""
    monkeypatch.setattr(
        "kingslayer.harness.cluster.evidence.recovery.load", lambda: 1.0
    )  # a busy machine would be another reason
    summary = rudely(monkeypatch, tmp_path, method, KeyError, calls)
    assert (summary.verdict, summary.anomalies) == (verdict, ())
    assert "raised KeyError: 0 at rude_system.py:" in f"{summary.error} {summary.reasons}"


def rudely(
    monkeypatch: pytest.MonkeyPatch, folder: Path, method: str, error: type[BaseException], calls: int
) -> Summary:
    """Do a run on a system whose method raises an error, from the call with this number on."""
    for name, value in {"method": method, "error": error, "calls": calls}.items():
        monkeypatch.setattr(rude_system.Rude, name, value, raising=False)
    system = f"{rude_system.__name__}:Rude"
    config = RunConfig(system=system, time_limit_s=2, rate=200, nemesis=("kill",), interval_s=0.5, seed=1)
    return virtual_runs.run(config, folder)[0]
