r"""etcd:3.4.23, workload lock: early grant.

It appeared in 9 of 10 runs with: no fault; 1 node, 6 clients, 3 s.

`kingslayer shrink` wrote this test. Run it in its folder with:

    pytest test_etcd_3_4_23_lock_early_grant.py \
        --cluster=1 --cluster-system=etcd:3.4.23 --cluster-nemesis=none --cluster-backend=netns
"""

from pathlib import Path


def test_etcd_3_4_23_lock_early_grant(run_workload):
    """At that rate, 3 runs miss the anomaly less than once in 100 times."""
    for _ in range(3):
        run_workload(
            "lock",
            schedule=Path(__file__).with_suffix(".json"),
            time_limit=3,
            concurrency=6,
            rate=100.0,
            op_timeout=8.0,
            seed=882134,
        )
