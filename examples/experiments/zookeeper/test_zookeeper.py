"""A regression test for ZooKeeper. ../README.md says which releases pass it."""


def test_a_leader_passes_on_the_writes_that_it_once_missed(experiment):
    """A follower that catches up leaves no hole in its log: https://github.com/apache/zookeeper/pull/2254."""
    with experiment("register", nodes=5, load=False) as run:
        old = run.leader()
        straggler, *_, heir = run.others(old)  # among equal logs, the highest id wins an election

        away = run.kill(straggler)
        with run.kill(heir):
            assert run.client(old).write("missed", 1)
        run.eventually(lambda: run.client(heir).write("seen", 2))

        with run.kill(old):
            assert run.leader(but=old) == heir
            away.heal()
            assert run.eventually(lambda: run.client(straggler).read("missed")).value == 1
