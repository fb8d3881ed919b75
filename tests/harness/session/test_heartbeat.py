"""A run tells its executor that it goes by its plan, and is then not stopped."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from kingslayer.harness.session.pool import local_executor
from kingslayer.harness.session.pool.heartbeat import Heartbeat
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.options.config import RunConfig

pytestmark = [pytest.mark.real, pytest.mark.netns]


@pytest.mark.parametrize("reuses", [False, True], ids=["child", "warm"])
def test_a_run_that_goes_by_its_plan_outlasts_the_outer_limit(monkeypatch, tmp_path, reuses):
    """Each beat moves the executor's clock far ahead, as if the plan were far longer than the time limit."""
    beats = []
    has_beaten = Heartbeat.has_beaten
    monkeypatch.setattr(Heartbeat, "has_beaten", lambda self: beats.append(has_beaten(self)) or beats[-1])
    clock = SimpleNamespace(monotonic=lambda: 0.9 * local_executor.OUTER_S * sum(beats))
    monkeypatch.setattr(local_executor, "time", clock)
    config = RunConfig(system="coordinator", backend="netns", nodes=1, nemesis=(), time_limit_s=6, rate=20)

    with closing(LocalExecutor(tmp_path, 1, reuses=reuses)) as executor:
        outcome = executor.run(config)
    assert outcome.summary.verdict == "valid", outcome.summary
    assert outcome.seconds > local_executor.hard_timeout_s(config)
