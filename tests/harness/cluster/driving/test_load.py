"""The load follows the server. These runs are in virtual time, but adapt as real ones do."""

from collections import Counter

import pytest

from benchmarks.simulated import matrix
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.driving import load
from kingslayer.options.config import ADAPTABLE, RunConfig
from tests.support.simulated.heavy import Weight, adapting


class _Client:
    def __init__(self, facet, weight):
        self._facet = facet
        self._weight = weight

    def __getattr__(self, name):
        method = getattr(self._facet, name)
        if name in ("open", "close") or not callable(method):
            return method

        async def call(*args):
            await self._weight.wait()
            return await method(*args)

        return call


class Heavy(Memory):
    """The system `memory` behind the Weight that a test sets."""

    weight = None

    def __init__(self, *args):
        super().__init__(*args)
        self.facets = {
            name: lambda node, options, make=make: _Client(make(node, options), self.weight)
            for name, make in self.facets.items()
        }


def run(folder, weight, **given):
    Heavy.weight = weight
    usual = {"nodes": 1, "nemesis": (), "time_limit_s": 30.0, "rate": 100.0, "seed": 1, "adapts": ADAPTABLE[1:]}
    with adapting():
        return testbeds.run(RunConfig(system=f"{__name__}:Heavy", **(usual | given)), folder, has_report=False)


def between(result, begin_s, end_s, kind="invoke"):
    events = result.history.events
    return [op for op in events if type(op.process) is int and op.type == kind and begin_s < op.time / 1e9 < end_s]


def test_the_rate_rises_again_after_a_cold_start(tmp_path):
    """The server manages only five operations a second at first."""
    result = run(tmp_path, Weight(cost_s=0.2, until_s=10))
    assert len(between(result, 7, 10)) < 3 * 10
    assert len(between(result, 24, 29)) > 5 * 80


def test_the_rate_falls_when_the_server_slows_down_later(tmp_path):
    """Afterwards no operation times out."""
    result = run(tmp_path, Weight(cost_s=0.1, from_s=5), time_limit_s=40.0)
    assert len(between(result, 30, 40, "ok")) > 30
    assert between(result, 30, 40, "info") == []


def test_a_slow_server_keeps_all_clients_and_their_roles(tmp_path):
    """The writers of a walk are not the first clients."""
    result = run(tmp_path, Weight(cost_s=0.1), options={"witnesses": "yes"})
    late = between(result, 15, 29)
    assert {op.process % 20 for op in late} == set(range(20))
    assert {"read", "write"} <= {op.f for op in late}
    assert result.record.config.rate < 15


def test_a_holder_does_not_wait_for_its_turn(tmp_path):
    """Twenty clients share ten operations a second, and still complete claims of one second."""
    result = run(tmp_path, Weight(cost_s=0.1), workload="task-claim", options={"cycles": "no"}, time_limit_s=60.0)
    done, refused = (sum(op.f == "complete" for op in between(result, 15, 60, kind)) for kind in ("ok", "fail"))
    assert done > refused


def test_a_lease_of_a_minute_is_paid_only_a_few_times(tmp_path):
    """The life cycles run side by side, although the server manages ten operations a second."""
    result = run(tmp_path, Weight(cost_s=0.1), workload="lock", options={"cycles": "all", "ttl_s": "60"})
    assert result.summary.verdict == "valid"
    assert 60 < result.history.events[-1].time / 1e9 < 8 * 60


def test_workers_ask_rarely_while_they_wait_for_a_long_claim_to_end(tmp_path):
    options = {"cycles": "no", "timeout": "15"}
    result = run(tmp_path, Weight(), workload="task-claim", options=options, time_limit_s=3.0, concurrency=8)
    claims = Counter(op.key for op in between(result, 8, 13) if op.f == "claim")
    assert result.summary.verdict == "valid"
    assert max(claims.values()) == pytest.approx(5 * 4, abs=1)


def test_latency_without_a_queue_lowers_no_rate(tmp_path):
    """Only the timeout grows."""
    config = run(tmp_path, Weight(delay_s=0.6)).record.config
    assert (config.rate, config.op_timeout_s) == (100, pytest.approx(2.4, abs=0.1))


def test_a_fault_lowers_no_rate(tmp_path):
    """Its timeouts say nothing about the load."""
    config = run(tmp_path, Weight(), nemesis=("pause",)).record.config
    assert (config.rate, config.op_timeout_s) == (100, 1)


def test_what_the_user_gave_stays(tmp_path):
    """The user's settings stay although the server is overloaded."""
    config = run(tmp_path, Weight(cost_s=0.04), adapts=()).record.config
    assert (config.rate, config.concurrency, config.op_timeout_s) == (100, 20, 1)


def test_followers_that_never_answer_do_not_make_a_cluster_slow():
    """Only nodes that serve count."""
    samples = [load.Sample("n1", 0.01, "ok"), *[load.Sample("n2", 1.0, "info")] * 9]
    assert load.of_fastest_node(samples) == samples[:1]


def test_a_slow_queue_is_drained(tmp_path):
    """If all twenty workers kept asking, each claim would expire before the server got to its completion."""
    draw = matrix.Draw(server="tokens", harmless_fault="pause", clients=20, seed=2, weight=matrix.SLOW)
    summary, _ = matrix.run(draw, tmp_path)
    assert summary.verdict == "valid", summary.reasons
