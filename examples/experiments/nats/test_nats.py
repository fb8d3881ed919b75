"""A regression test for NATS JetStream. ../README.md says which releases pass it."""

import kingslayer


@kingslayer.fault(while_stopped=True, effects="damages-data")
def wipe(node):
    """Erase a server's disk. It starts again under its old name."""
    node.run("rm -r data")


@wipe.took
def disk_is_empty(node):
    """Return whether the data is gone."""
    return node.succeeds("test ! -e data")


def test_a_wiped_server_elects_no_leader_that_lacks_a_write(experiment):
    """A server with an empty log must not complete a quorum: https://github.com/nats-io/nats-server/pull/7038."""
    with experiment("register", load=False) as run:
        old = run.leader()
        witness, straggler = run.others(old)
        with run.kill(straggler):
            assert run.client(old).write("x", 1)
            cut = run.partition(old)
            run.fault("wipe", witness).heal()

        run.sleep(20)  # time for the two servers without the write to hold an election
        cut.heal()

        assert run.eventually(lambda: run.client(straggler).read("x"), within_s=60).value == 1
