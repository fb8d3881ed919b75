"""Reports about host names and addresses in etcd. docs/guides/addresses.md says which releases pass."""

BY_NAME = {"by_name": "on"}


def test_a_member_ignores_messages_for_another_one(experiment):
    """A heartbeat for another member made etcd panic: https://github.com/etcd-io/etcd/issues/17081."""
    with experiment("register", nodes=5, options=BY_NAME) as run:
        leader = run.leader()
        gone, heir, *_ = run.others(leader)

        with run.kill(heir):
            run.sleep(1)  # the heir falls behind
            run.kill(gone)
            run.fault("dns", gone, to=heir)  # so it gets the heartbeats for a member that knew more
            run.fault("dns", leader, heir)  # and cannot catch up first
            run.sleep(6)  # Go keeps an address for 5 s

        run.sleep(5)


def test_a_member_joins_while_the_name_of_another_is_gone(experiment):
    """A new member waits for the name of each peer: https://github.com/etcd-io/etcd/issues/7798."""
    with experiment("register", options=BY_NAME) as run:
        nameless, joiner = run.others(run.leader())
        run.remove(joiner)

        with run.fault("dns", nameless):
            assert run.add(joiner, within_s=20)


def test_a_pod_returns_under_a_new_address(experiment):
    """The leader's pod is deleted, and its name is gone while it is down."""
    with experiment("lock", options=BY_NAME) as run:
        pod = run.leader()
        with run.kill(pod), run.fault("dns", pod):
            run.move(pod)
        run.wait_for_recovery()
