"""An ensemble of ZooKeeper grows by rolling restarts."""


def test_3829_three_servers_grow_to_five(experiment):
    with experiment("register", nodes=3, spare=2) as run:
        assert run.client("n1").write("x", 1)
        for spare in run.spares:  # with both at once, the old and the new majority could each have a leader
            run.up(spare)
            for node in run.others(spare):
                run.down(node)
                run.up(node)  # with a zoo.cfg that has the new member
                run.sleep(2)
            run.wait_for_recovery()
        with run.kill("n1", "n2"):
            run.eventually(lambda: run.client("n5").write("x", 2))
