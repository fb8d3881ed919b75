"""memory-1-txn-register: internal contradiction.

It needs no fault, with 1 node, 1 client, 1 key.
It appeared in 10 of 10 runs of 2 s.
These did not matter: more than 1 node, more than 1 client.
It appeared in 0 of 5 runs without the option bug=txn-own-writes-unseen.

`kingslayer shrink` wrote this test. Run it in its folder with:

    pytest test_memory_1_txn_register_internal_contradiction.py
"""

from pathlib import Path


def test_memory_1_txn_register_internal_contradiction(run_workload):
    """With 3 runs, this test misses the anomaly about 3 times in 100."""
    run_workload(
        "txn-register",
        schedule=Path(__file__).with_suffix(".toml"),
        nodes=1,
        time_limit=2.0,
        concurrency=1,
        rate=10.0,
        op_timeout=1.0,
        seed=920613,
        backend="simulated",
        options={"bug": "txn-own-writes-unseen", "keys": "1"},
        system="memory:1",
        seeds=3,
    )
