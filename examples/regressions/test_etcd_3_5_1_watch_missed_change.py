r"""etcd:3.5.1, workload watch: missed change.

It appeared in 7 of 10 runs with: no fault; 3 nodes, 12 clients, 15 s.

`kingslayer shrink` wrote this test. Run it with:

    pytest test_etcd_3_5_1_watch_missed_change.py \
        --cluster=3 --cluster-system=etcd:3.5.1 --cluster-nemesis=none --cluster-backend=netns
"""

from pathlib import Path


def test_etcd_3_5_1_watch_missed_change(run_workload):
    """At that rate, 5 runs miss the anomaly less than once in 100 times."""
    for _ in range(5):
        run_workload(
            "watch",
            schedule=Path(__file__).with_suffix(".json"),
            time_limit=15,
            concurrency=12,
            rate=100.0,
            op_timeout=1.0,
            seed=882134,
        )
