"""A MongoDB replica set is linearizable with the strongest concerns, and not with weak ones: pytest"""

import pytest

from kingslayer import AnomalyFound


def test_right_with_majority_writes_and_linearizable_reads(run_workload):
    """No acknowledged write is lost, and no read is stale."""
    run_workload("register", nemesis="partition,pause,kill", time_limit=30, rate=100)


def test_wrong_with_local_reads(run_workload):
    """Secondaries and deposed primaries answer with old values."""
    with pytest.raises(AnomalyFound):
        run_workload("register", nemesis="partition", time_limit=30, rate=100, options={"reads": "local"})
