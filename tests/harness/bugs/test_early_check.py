"""Only an anomaly that will fail the test is a reason to end its run."""

import os

import pytest
from msgspec.structs import replace

from kingslayer.harness.bugs import published
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.early_check import proof_in
from kingslayer.harness.bugs.known import Known, shared_with, shared_with_runs
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.config import RunConfig
from tests.source import ROOT

pytest_plugins = ["pytester"]

RUN = RunFolder(ROOT / "tests/released/3372335/runs/txn-register-invalid/1")
MARK = Known("memory", "*", kind="internal contradiction", workloads=("txn-register",))


def has_proof():
    return proof_in(RUN.history(), RUN.record()) is not None


@pytest.mark.parametrize(
    ("known", "ends_run"),
    [
        ([], True),
        ([MARK], False),
        ([Known("memory", "*", bug=Bug(kinds=(MARK.kind,)))], False),
        ([replace(MARK, kind="stale read")], True),
        ([replace(MARK, version="0.1")], True),
        ([replace(MARK, after=("kill",))], True),
    ],
)
def test_a_known_bug_is_no_proof(known, ends_run):
    with shared_with_runs(known):
        assert has_proof() == ends_run
    assert has_proof()


def test_a_published_bug_ends_only_a_plain_run(monkeypatch):
    monkeypatch.setattr(published, "published", lambda: [published.Published(system="memory", note="by design")])
    assert has_proof()
    with shared_with_runs([]):
        assert not has_proof()


def test_too_many_marks_for_the_environment_end_no_run():
    with shared_with_runs([replace(MARK, kind="stale read")] * 2000):
        assert len(os.environ[KNOWN_BUGS]) < 1000
        assert not has_proof()


def test_a_session_shares_its_marks_until_it_ends(pytester):
    pytester.makefile(".toml", known='[[finding]]\nsystem = "memory"\nversion = "*"\nkind = "x"\nworkloads = ["set"]')
    session = pytester.parseconfigure("--cluster=1", "--cluster-system=memory")
    assert [entry.kind for entry in shared_with(RunConfig(system="memory"))] == ["x"]
    session._ensure_unconfigure()
    assert shared_with(RunConfig(system="memory")) is None
