"""coordinator-1-register: two leaders in one term.

The trigger is an episode of 1 fault, repeated after 2 s of rest, with 3 nodes, 3 clients:
- at 0 s, for 1.2 s: power (all nodes)
It appeared in 10 of 10 runs of 18 s, and in 10 of 11 episodes.
These did not matter: more than 3 clients.
It appeared in 0 of 3 runs without faults.
It appeared in 0 of 15 episodes with 1 node.
It appeared in 0 of 10 episodes without the option bug=ack-before-flush.

`kingslayer shrink` wrote this test. Run it in its folder with:

    pytest test_coordinator_1_register_two_leaders_in_one_term.py
"""

from pathlib import Path


def test_coordinator_1_register_two_leaders_in_one_term(run_workload):
    """With 3 runs of 5 episodes, this test misses the anomaly less than once in 100."""
    run_workload(
        "register",
        schedule=Path(__file__).with_suffix(".toml"),
        nodes=3,
        time_limit=18.0,
        concurrency=3,
        rate=50.0,
        op_timeout=1.0,
        seed=4,
        backend="simulated",
        options={"bug": "ack-before-flush"},
        system="coordinator:1",
        seeds=3,
    )
