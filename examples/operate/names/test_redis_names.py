"""A report about host names in Redis Sentinel. docs/guides/addresses.md says which releases pass."""


def test_sentinel_finds_a_replica_under_its_new_address(experiment):
    """Sentinel resolved a name only once: https://github.com/redis/redis/issues/8540."""
    with experiment("register", options={"by_name": "on"}) as run:
        master = run.leader()
        replica = run.others(master)[0]

        with run.kill(replica):
            run.wait_for_log(rf"\+sdown slave {replica}", master)  # the master's Sentinel misses it
            run.move(replica)

        run.wait_for_log(f"-sdown slave {replica}", master, within_s=15)
