"""Regression tests for etcd. ../README.md says which releases pass them."""


def test_a_watch_sees_a_deletion_at_the_compacted_revision(experiment):
    """A compaction keeps the changes from its own revision on: https://github.com/etcd-io/etcd/issues/18089."""
    with experiment("watch", load=False) as run:
        client = run.client(run.leader())
        assert client.put("pets/cat", 1)
        deleted = client.delete("pets/cat").value
        created = client.put("pets/dog", 2).value
        assert client.compact(deleted)
        run.sleep(1)  # etcd drops the old revisions in the background

        changes = client.watch("pets/", start=deleted).value
        assert [change.revision for change in changes] == [deleted, created]


def test_a_waiter_whose_lease_has_expired_gets_no_lock(experiment):
    """A place in the queue of a lock ends with its lease: https://github.com/etcd-io/etcd/issues/9921."""
    with experiment("lock", load=False) as run:
        holder = run.client("n1")
        waiter = run.client("n2", timeout_s=10)
        assert holder.try_acquire("door", ttl_s=5)

        assert not waiter.acquire("door", ttl_s=2)  # its turn comes 3 s too late
