"""Own faults as functions, on the simulator: what counts as verified, who finds a function, and what is stored."""

from __future__ import annotations

import os
import textwrap
import tomllib
from pathlib import Path

import pytest

import kingslayer
from kingslayer import RunConfig, UsageError
from kingslayer.harness.bugs.named_code import load_named
from kingslayer.harness.bugs.shrink.failure import read_failure
from kingslayer.harness.cluster.own_faults import FILES
from kingslayer.harness.stored_runs import check_run
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import expand
from tests.clusters.systems.described.test_described import kingslayer as command

HEAD = "import kingslayer\nmarked = set()\n"
MARK = """
@kingslayer.fault(target="majority")
def mark(node):
    marked.add(node.name)

@mark.heal
async def unmark(node):
    marked.discard(node.name)
"""
PROOF = "@mark.took\ndef is_marked(node):\n    return %s\n"


@pytest.fixture(autouse=True)
def _in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(FILES, "")


def run(code, nemesis=("mark",), file="conftest.py", **settings):
    Path(file).write_text(HEAD + textwrap.dedent(code))
    config = RunConfig(system="memory", nodes=3, nemesis=nemesis, time_limit_s=8, interval_s=2, rate=100, **settings)
    return kingslayer.run(config)


def columns(summary):
    return {column for cells in summary.evidence.values() for column in cells}


def test_a_proof_that_comes_true_verifies_a_fault_and_gives_it_a_column():
    result = run(MARK + PROOF % "node.name in marked")
    assert result.summary.verdict == "valid"
    assert [fault.verified for fault in result.summary.faults] == [True] * 3
    assert {len(fault.params["nodes"]) for fault in result.history.faults} == {2}
    assert "mark" in columns(result.summary)


@pytest.mark.parametrize("proof", ["", PROOF % "True"], ids=["no proof", "true anyway"])
def test_without_a_telling_proof_a_fault_is_done_and_is_no_evidence(proof):
    summary = run(MARK + proof).summary
    assert summary.verdict == "valid"
    assert {(fault.verified, fault.is_done) for fault in summary.faults} == {(False, True)}
    assert "mark" not in columns(summary)


def test_a_proof_may_compare_with_the_result_of_the_action():
    code = """
    @kingslayer.fault
    def mark(node):
        marked.add(len(marked))
        return len(marked) - 1

    @mark.took
    def has_grown(node, before):
        return len(marked) > before
    """
    assert [fault.verified for fault in run(code).summary.faults] == [True] * 3


@pytest.mark.parametrize(
    ("code", "fact"),
    [
        (MARK.replace("marked.add(node.name)", "1 / 0"), "action"),
        (MARK + PROOF % "False", "proof"),
        (MARK.replace("marked.discard(node.name)", "1 / 0"), "heal"),
        (MARK.replace("marked.add(node.name)", "node.run('true')"), "simulator"),
    ],
    ids=["action", "proof", "heal", "command"],
)
def test_a_step_that_fails_makes_the_run_an_error(code, fact):
    summary = run(code).summary
    assert (summary.verdict, summary.anomalies) == ("error", ())
    assert fact in summary.error


def test_a_stored_run_opens_without_its_fault_and_is_not_shrunk_without_it():
    result = run(MARK, ("mark", "partition"), options={"bug": "stale-reads"})
    assert result.summary.verdict == "invalid"
    folder = result.folder.path
    assert not any(b"marked" in path.read_bytes() for path in folder.rglob("*") if path.is_file())

    os.rename("conftest.py", "mine.py")
    FAMILIES.use({})
    assert check_run(folder, print)[0].faults == result.summary.faults
    with pytest.raises(UsageError, match="mark") as refused:
        read_failure(folder, "", print)
    assert "--load" in refused.value.hint

    load_named("mine.py")
    assert "mark" in {step.kind for step in read_failure(folder, "", print).case.steps}


def test_a_conftest_is_not_executed_if_it_has_no_fault_or_lies_in_a_stored_run(monkeypatch):
    folder = run("raise SystemExit", ("kill",)).folder.path.resolve()
    monkeypatch.chdir(folder)
    with pytest.raises(UsageError, match="unknown fault"):
        run(MARK)


def test_a_function_of_no_system_is_not_in_all():
    run(MARK)
    assert "mark" in FAMILIES
    assert "mark" not in expand(["all"])


@pytest.mark.parametrize(
    ("settings", "fact"),
    [
        *((f"name={name!r}", name) for name in ("kill", "kill-worker", "all", "none", "restart", "blackout", "a,b")),
        ("effects='explodes'", "explodes"),
        ("target=['one', 'some']", "some"),
        ("timeout_s=0", "timeout_s"),
        ("while_stopped=True, shares='servers'", "share"),
        ("'mark'", "function"),
    ],
)
def test_a_wrong_setting_is_refused(settings, fact):
    with pytest.raises(UsageError, match=fact):
        run(f"@kingslayer.fault({settings})\ndef mark(node): ...")


def test_two_functions_cannot_have_one_name():
    with pytest.raises(UsageError, match="twice"):
        run(MARK + "@kingslayer.fault(name='mark')\ndef other(node): ...")


@pytest.mark.parametrize(("effects", "verdict"), [((), "invalid"), ("damages-data", "unknown")])
def test_a_server_may_refuse_files_that_a_fault_declares_to_damage(effects, verdict):
    """The damage outlasts the fault, so later starts fail too."""
    Path("conftest.py").write_text(
        f"""import kingslayer, pathlib
@kingslayer.fault(while_stopped=True, effects={effects!r})
def scribble(node):
    for path in pathlib.Path(node.folder).rglob("*"):
        if path.is_file() and path.name != "server.log":
            path.write_bytes(b"x" * 64 + path.read_bytes())
"""
    )
    faults = {"nemesis": ("scribble",), "time_limit_s": 4, "interval_s": 3}
    summary = kingslayer.run(RunConfig(system="coordinator", backend="simulated", nodes=3, rate=50, **faults)).summary
    assert summary.verdict == verdict, summary


def test_shrink_keeps_an_own_fault_and_its_case_has_only_the_name(tmp_path):
    """The function is in a test file, so each command needs --load, and passes it on to the processes of its runs."""
    Path("test_mine.py").write_text(
        """import kingslayer, shutil
@kingslayer.fault(while_stopped=True, target="all")
def wipe(node):
    shutil.rmtree(node.folder + "/data")
"""
    )
    load = ("--load", "test_mine.py")
    words = "run coordinator --backend simulated --nodes 3 --rate 50 --time-limit 9 --interval 3 --seed 1"
    assert command(tmp_path, *words.split(), "--nemesis", "wipe", *load).returncode == 1
    command(tmp_path, "shrink", "store/latest", "--for", "8s", *load)

    (case,) = Path("regressions").iterdir()
    assert "wipe" in tomllib.loads(case.read_text())["bug"]["faults"]
    assert "rmtree" not in case.read_text()
    assert command(tmp_path, "replay", str(case), *load).returncode == 1
    refused = command(tmp_path, "replay", str(case))
    assert (refused.returncode, "--load" in refused.stderr) == (2, True)


def test_a_heal_after_which_the_proof_stays_true_is_an_error_of_the_run():
    result = run(MARK.replace("marked.discard(node.name)", "pass") + PROOF % "node.name in marked")
    assert (result.summary.verdict, result.summary.cause) == ("error", "fault-unverified")
    assert not result.summary.anomalies
    assert not result.history.faults[0].gone
