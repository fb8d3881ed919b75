import pytest

SHORT = {"nemesis": "none", "time_limit": 1, "rate": 30, "concurrency": 4}


@pytest.mark.expect_anomaly("internal contradiction", reason="T-1")
def test_expected(run_workload):
    run_workload("txn-register", options={"bug": "txn-own-writes-unseen"}, **SHORT)


def test_valid(run_workload):
    run_workload("register", **SHORT)
