"""A request reaches etcd's leader while one of its threads is held in a function."""

import re


def etcdctl(run, node, arguments, pattern):
    """Run etcdctl on a node until it prints a pattern, and return that pattern's group."""
    return run.eventually(lambda: re.search(pattern, run.shell(node, f"./etcdctl {arguments} || true")))[1]


def test_15096_a_learner_that_never_started_is_not_promoted(experiment):
    with experiment("register", load=False) as run:
        leader = run.leader()
        follower, _ = run.others(leader)

        # The follower applies the addition and answers, while the leader has not applied it yet.
        with run.arm("function-point", leader, pattern=r"node\)\.ApplyConfChange$", action="delay", hold_ms=3000):
            ghost = etcdctl(run, follower, "member add ghost --learner --peer-urls http://127.0.0.1:9", r"(\w+) added")
            run.shell(leader, f"./etcdctl member promote {ghost} || true")

        is_learner = etcdctl(run, leader, "member list", rf"{ghost}, .*, (\w+)")
        assert is_learner == "true"
