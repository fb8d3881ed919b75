"""A regression test for a lock on Redis with Sentinel. ../README.md says why no release passes it."""


def test_a_lock_outlives_a_failover(experiment):
    """A lock that no replica has is granted again: https://github.com/opsmill/infrahub/issues/9450."""
    with experiment("lock", load=False) as run:
        old = run.leader()
        with run.partition(old):
            assert run.client(old).try_acquire("door", ttl_s=60)

            new = run.leader(but=old)
            run.wait_for_log("switch-master", new)  # until then, its Sentinel sends clients to the old master
            assert not run.client(new).try_acquire("door", ttl_s=60)
