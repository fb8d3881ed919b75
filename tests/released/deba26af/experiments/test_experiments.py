from kingslayer import Broken

SIMULATION = {"system": "coordinator", "backend": "simulated", "nodes": 3, "seed": 1, "rate": 5, "concurrency": 3}


def nothing_is_read(run):
    for read in list(run.requests.ok("read"))[:1]:
        yield Broken("a read was answered", read)


def an_election_is_logged(run):
    assert any("leader" in log for log in run.logs.values())


def test_experiment_valid(experiment):
    with experiment("register", checks=[an_election_is_logged], **SIMULATION) as run:
        leader = run.leader()
        assert run.client(leader).write("x", 1)
        with run.kill(leader):
            assert run.eventually(lambda: run.client(run.leader()).read("x")).value == 1


def test_checks_invalid(run_workload):
    run_workload("register", nemesis="none", time_limit=2, checks=[nothing_is_read], **SIMULATION)
