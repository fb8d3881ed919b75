r"""nats:2.9.10, workload register: lost update.

It appeared in 10 of 10 runs with: no fault; 3 nodes, 3 clients, 2 s.

`kingslayer shrink` wrote this test. Run it with:

    pytest test_nats_2_9_10_register_lost_update.py \
        --cluster=3 --cluster-system=nats:2.9.10 --cluster-nemesis=none --cluster-backend=netns
"""

from pathlib import Path


def test_nats_2_9_10_register_lost_update(run_workload):
    """At that rate, 2 runs miss the anomaly less than once in 100 times."""
    for _ in range(2):
        run_workload(
            "register",
            schedule=Path(__file__).with_suffix(".json"),
            time_limit=2.0,
            concurrency=3,
            rate=200.0,
            op_timeout=1.0,
            seed=882135,
        )
