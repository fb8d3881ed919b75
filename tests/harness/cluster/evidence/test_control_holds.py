"""A run tells a hidden limit on the time to live from a loss, for each kind of hold."""

import pytest

from kingslayer.history.op import TTL_LIMIT
from tests.harness.cluster.driving.test_progress import fault, run
from tests.harness.plain_services import Service

LIMIT_S = 4
FORMS = [
    ("lock", "bare lock", "no"),
    ("lock", "lazy lock", "faults"),
    ("election", "bare election", "no"),
    ("election", "election without terms", "no"),
    ("lease", "bare leases", "no"),
    ("task-claim", "tokens", "faults"),
]


def across_kill(folder, workload, **options):
    return run(
        folder, "Plain", fault(lasts=5), "plain_services", workload=workload, options=options, concurrency=8, rate=20.0
    )


@pytest.mark.parametrize(("workload", "form", "cycles"), FORMS)
def test_a_limit_is_measured_and_no_fault_is_blamed(tmp_path, monkeypatch, workload, form, cycles):
    hold = Service.hold
    monkeypatch.setattr(Service, "hold", lambda self, client, row, ttl_s: hold(self, client, row, min(ttl_s, LIMIT_S)))
    summary = across_kill(tmp_path, workload, form=form, cycles=cycles).summary
    assert {anomaly.ttl_limit_s for anomaly in summary.anomalies} == {LIMIT_S}, summary.anomalies
    assert f"ttl_max_s = {LIMIT_S}" in str(summary.reasons)
    assert "without =" not in str(summary.reasons)


@pytest.mark.parametrize(("workload", "form", "cycles"), FORMS[::2])
def test_a_loss_is_not_called_a_limit(tmp_path, workload, form, cycles):
    result = across_kill(tmp_path, workload, form=form, cycles=cycles, mistake="forgets")
    assert result.summary.verdict == "invalid"
    assert TTL_LIMIT not in {op.f for op in result.history.non_client_events}
    assert "ttl_max_s" not in str(result.summary)
