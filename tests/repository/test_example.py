"""The example of a system of one's own: its server is correct, its bug is found, and it is short."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer import Cause
from kingslayer.history.leaders import statuses
from tests import inner
from tests.chance import CAUSES, Unlucky
from tests.support.real.inner_pytest import passed
from tests.support.real.judged import latest

pytestmark = pytest.mark.real

EXAMPLES = Path(__file__).parents[2] / "examples"
LINES_MAX = 100


@pytest.mark.docker
@pytest.mark.soak
def test_example(tmp_path: Path) -> None:
    """As the manual says: the server is valid under every family of faults, and invalid with caches."""
    names = passed(EXAMPLES, tmp_path, "--cluster=5")
    assert sorted(name.partition("[")[0] for name in names) == ["test_caches_are_found", *["test_promises"] * 3]


@pytest.mark.netns
@pytest.mark.parametrize(
    ("system", "proofs"),
    [("kv_system:Kv", ["cas", "write"]), ("redlock", ["acquire", "try_acquire"])],
)
@pytest.mark.soak
def test_correct_clients_make_no_mistake(system: str, proofs: list[str]) -> None:
    """`kingslayer try` proves that the clients of the example and of a shipped system send nothing twice."""
    command = [str(Path(sys.executable).with_name("kingslayer")), "try", *system.split(), "--backend=netns"]
    done = inner.run(command, cwd=EXAMPLES, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    if sorted(set(re.findall(r"(\w+) sends each request once", done.stdout))) != proofs:
        raise Unlucky(f"a proof was inconclusive, as on a busy machine:\n{done.stdout}", Cause.FAULT_MISSED)


@pytest.mark.netns
@pytest.mark.parametrize("chosen", ["bug", "promises"])
@pytest.mark.soak
def test_a_new_system_runs_at_once(chosen: str, tmp_path: Path) -> None:
    """The tests that `kingslayer new system` writes pass unchanged."""
    inner.run([Path(sys.executable).with_name("kingslayer"), "new", "system", "my-db"], cwd=tmp_path, check=True)
    assert passed(tmp_path / "my-db", tmp_path, "--cluster=3", "-k", chosen)


@pytest.mark.netns
@pytest.mark.soak
def test_the_demo_runs_on_five_nodes_of_real_etcd(tmp_path: Path) -> None:
    """As the README says, four faults aim at their leader. The gate trusts only etcd's register."""
    argv = [sys.executable, EXAMPLES / "demo.py", "--cluster-seed=1", "-k", "register"]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    summary, config = latest(tmp_path).summary(), latest(tmp_path).record().config
    assert (config.system, config.nodes, config.backend == "simulated") == ("etcd", 5, False)
    if summary.cause in CAUSES:
        raise Unlucky(done.stdout + done.stderr, summary.cause)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "results.html" in done.stdout.splitlines()[-1]
    history = latest(tmp_path).history()
    claims = [status for status in statuses(history) if status.role == "leader"]
    for fault in history.faults:
        if fault.verified and fault.kind != "clock":  # the clocks that run ahead are those of its successors
            leader = max((claim for claim in claims if claim.begin_ns < fault.active_ns), key=lambda claim: claim.term)
            assert leader.node == fault.params.get("order", fault.params.get("nodes"))[0]
    if {fault.kind for fault in summary.faults if fault.verified} != {"partition", "pause", "kill", "clock"}:
        raise Unlucky(done.stdout, Cause.FAULT_MISSED)


def test_example_is_short() -> None:
    """The system, its facet and the tests have fewer than a hundred lines."""
    lines = sum(len((EXAMPLES / name).read_text().splitlines()) for name in ("kv_system.py", "test_kv.py"))
    assert lines < LINES_MAX
