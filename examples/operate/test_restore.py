"""A cluster of etcd is restored from a backup, while its clients keep working."""

import json

import pytest


def revision(run, node):
    (endpoint,) = json.loads(run.shell(node, "./etcdctl endpoint status -w json"))
    return endpoint["Status"]["header"]["revision"]


def restore(run, flags):
    """Give each node a new data folder from its backup.db, as etcd's manual describes."""
    peers = ",".join(f"{node}=http://{node}:2380" for node in run.nodes)
    for node in run.nodes:
        member = f"--name {node} --initial-advertise-peer-urls http://{node}:2380 --initial-cluster {peers}"
        run.shell(node, f"rm -r data && ./etcdutl snapshot restore backup.db --data-dir data {member} {flags}")


@pytest.mark.parametrize("flags", ["", "--bump-revision 1000000 --mark-compacted"], ids=["plain", "bumped"])
def test_16028_the_revision_does_not_go_back_in_a_restore(experiment, flags):
    with experiment("register") as run:
        client = run.client("n1")
        assert client.write("x", "in the backup")
        with run.backing_up() as backup:
            run.shell("n1", "./etcdctl snapshot save backup.db")
        run.copy("n1", "backup.db", to=run.others("n1"))
        for number in range(300):
            client.write("x", number)
        before = revision(run, "n1")

        with run.restoring(backup):
            run.down(*run.nodes)
            restore(run, flags)
            run.up(*run.nodes)

        assert run.eventually(lambda: client.read("x")).value == "in the backup"
        assert revision(run, "n1") >= before
