"""Members of etcd are replaced, promoted, upgraded and lost."""

import pytest


def stored_learners(run, node):
    """Return how many members a node has stored as learners."""
    run.shell(node, "./etcdctl defrag")  # drops the old pages of the database
    return int(run.shell(node, """grep -ac '"isLearner":true' data/member/snap/db || true"""))


def test_a_dead_member_is_replaced(experiment):
    with experiment("register", nodes=3, spare=1) as run:
        assert run.client("n1").write("x", 1)
        run.down("n3")
        run.remove("n3")
        run.add("n4")
        with run.kill("n1"):  # so the majority needs the new member
            assert run.eventually(lambda: run.client("n4").read("x")).value == 1


def test_19557_a_promotion_is_stored(experiment):
    with experiment("register", spare=1) as run:
        run.add(*run.spares)  # it joins as a learner, and is promoted
        assert stored_learners(run, "n1") == 0


def test_20793_an_upgrade_repairs_a_promotion_that_was_not_stored(experiment):
    with experiment("register", spare=1) as run:
        run.add(*run.spares)
        for node in run.nodes:
            run.up(node, version="3.5.30")
            run.wait_for_recovery()
        assert stored_learners(run, "n1") == 0


def test_20893_a_forced_new_cluster_has_one_member(experiment):
    with experiment("register") as run:
        survivor = run.leader()
        add_learner = "./etcdctl member add learner --learner --peer-urls http://127.0.0.1:2390"
        run.shell(survivor, f"until {add_learner}; do sleep 0.5; done")
        run.wait_for_log("saved snapshot", survivor)
        run.sleep(2)
        with run.restoring():  # the survivor drops the writes that it does not know to be committed
            run.down(*run.others(survivor))
            run.up(survivor, flags="--force-new-cluster")
        run.wait_for_recovery()
        assert len(run.shell(survivor, "./etcdctl member list").splitlines()) == 1


@pytest.mark.parametrize("restarts", [False, True], ids=["reload", "restart"])
def test_11555_peers_trust_a_new_authority(experiment, restarts):
    with experiment("register", options={"scheme": "https"}) as run:
        for node in run.nodes:
            run.shell(node, "./certificate.sh new authority-only && cat ca.crt >> trusted.crt")
            if restarts:
                run.kill(node).heal()
                run.wait_for_recovery()
        run.down("n3")
        run.shell("n3", "./certificate.sh new")
        run.up("n3")
        run.eventually(lambda: run.client("n3").write("x", 1), within_s=15)


def test_a_cluster_grows_again_after_it_has_lost_its_majority(experiment):
    with experiment("register") as run:
        survivor = run.leader()
        lost = run.others(survivor)
        with run.restoring():
            run.down(lost)
            run.up(survivor, flags="--force-new-cluster")
        run.wait_for_recovery()
        run.up(survivor, flags="")
        run.remove(lost)
        run.add(lost)
        with run.kill(survivor):
            run.leader(but=survivor)


def test_a_leader_dies_during_its_own_removal(experiment):
    with experiment("register", nodes=5) as run:
        old = run.leader()
        with run.partition(old, others=run.others(old)[1:]):  # so that the removal cannot be committed yet
            removal = run.remove(old, wait=False)
            run.kill(old)
        assert removal.wait()
        assert run.leader() != old
