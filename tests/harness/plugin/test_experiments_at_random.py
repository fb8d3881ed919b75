"""Whatever a test sends under whatever faults, a correct server is not accused, and the run has a verdict."""

from __future__ import annotations

import itertools
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from kingslayer import Task, UsageError
from kingslayer.api.facets import Compare, Put
from kingslayer.api.features import FULL
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.plugin.experiments import RunExperiment
from kingslayer.workloads.data.log import LogWorkload
from kingslayer.workloads.requests.base import Memory, Sent
from kingslayer.workloads.requests.data import LogRequests

KEYS = ("a", "b")


def register(client, random, number, grants):
    key = random.choice([*KEYS, 0])
    return [partial(client.read, key), partial(client.write, key, number % 3), partial(client.cas, key, number % 3, 1)]


def lock(client, random, number, grants):
    take = partial(random.choice([client.acquire, client.try_acquire]), random.choice(KEYS), random.choice([1, 3, 600]))
    reports = [client.release, client.is_held, partial(client.extend, ttl_s=3)]
    return [lambda: grants.append(take().value), *(partial(report, grant) for report in reports for grant in grants)]


def lease(client, random, number, grants):
    requests = [lambda: grants.append(client.grant(random.choice([2, 600])).value)]
    for grant in grants:
        key = f"k{grant.id}"
        requests += [partial(client.keep_alive, grant), partial(client.revoke, grant)]
        requests += [partial(client.attach, key, number, grant), partial(client.read, key)]
    return requests


def tasks(client, random, number, grants):
    task = Task(f"task{number}", timeout_s=random.choice([1, 600]), retries_max=2)
    reports = [
        partial(report, grant) for report in (client.complete, client.fail, client.heartbeat) for grant in grants
    ]
    return [partial(client.submit, task), lambda: grants.append(client.claim("w").value), *reports]


def watch(client, random, number, grants):
    key = random.choice([*KEYS, "a/1"])
    return [partial(client.put, key, number), partial(client.delete, key), partial(client.watch, key, 1, 0.3)]


REQUESTS = {"register": register, "lock": lock, "lease": lease, "task-claim": tasks, "watch": watch}


@pytest.fixture
def simulated(request, tmp_path):
    runner = RunExperiment(configure("coordinator", {}), request.node, tmp_path)
    return partial(runner.experiment, system="coordinator", backend="simulated", nodes=3)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("workload", REQUESTS)
def test_random_steps_are_valid(simulated, workload, seed):
    random = Random(seed)
    numbers = itertools.count(1)
    with simulated(workload, seed=seed, load=seed % 2 == 0) as run:
        # A claim whose answer is lost would keep its task for longer than a run can wait.
        faults = [run.clock] if workload == "task-claim" else [run.clock, run.kill, run.pause, run.partition]
        clients = [(run.client(node), []) for node in run.nodes]
        for _ in range(40):
            draw = random.random()
            if draw < 0.1:
                run.heal()
                random.choice(faults)(random.choice(run.nodes))
            elif draw < 0.2:
                run.sleep(3 * random.random())
            else:
                client, grants = random.choice(clients)
                grants[:] = filter(None, grants)
                with suppress(UsageError, AssertionError):  # a request that fails has no value
                    random.choice(REQUESTS[workload](client, random, next(numbers), grants))()


def test_a_renewal_that_would_shorten_a_lock_is_refused(simulated):
    with simulated("lock") as run:
        client = run.client(run.leader())
        grant = client.try_acquire("x", ttl_s=600).value
        with pytest.raises(UsageError, match="600"):
            client.extend(grant, 3)


def test_a_task_with_a_long_timeout_may_stay_open(simulated):
    with simulated("task-claim", load=False) as run:
        client = run.client(run.leader())
        assert client.submit(Task("claimed", timeout_s=600))
        assert client.submit(Task("waiting", timeout_s=600))
        assert client.claim("w", task="claimed")


def test_a_watched_key_may_look_like_a_prefix_of_the_load(simulated):
    with simulated("watch", load=False) as run:
        assert run.client(run.leader()).put("b", 1)


def test_a_started_request_stays_open_while_the_test_goes_on(simulated):
    with simulated("lock", load=False) as run:
        holder = run.client(run.leader())
        waiter = run.client(run.leader(), timeout_s=30)
        grant = holder.acquire("door", ttl_s=60).value
        waiting = run.start(waiter.acquire, "door", ttl_s=5)
        with pytest.raises(UsageError, match="in flight"):
            waiter.try_acquire("gate", 5)
        with pytest.raises(UsageError, match="no client"):
            run.start(holder.release, "nothing")

        run.sleep(2)
        assert holder.release(grant)
        assert waiting.answer().value.token > grant.token
        run.start(holder.acquire, "door", ttl_s=5)  # nobody asks for this answer


def test_an_own_client_may_write_any_value(simulated):
    class Library(dict):
        async def write(self, key, value):
            self[key] = value

        async def read(self, key):
            return self.get(key)

    with simulated("register", seed=1) as run:
        client = run.client("n1", through=Library())
        assert client.write("x", "text")
        assert client.read("x").value == "text"


@pytest.mark.parametrize(
    ("workload", "send"),
    [
        ("register", lambda client: client.write("k1", 1)),
        ("set", lambda client: client.add("set0", 1)),
        ("txn-register", lambda client: client.transact([("w", "t0", 1)])),
        ("keyspace", lambda client: client.commit([Put("x", 1)])),
        ("lock", lambda client: client.try_acquire("l0", ttl_s=600)),
        ("lock", lambda client: client.try_acquire("last", ttl_s=600)),
        ("election", lambda client: client.campaign("e1", "me", ttl_s=600)),
        ("task-claim", lambda client: client.submit(Task("t1", timeout_s=5))),
    ],
)
def test_a_key_of_the_load_is_refused(simulated, workload, send):
    with simulated(workload, seed=1) as run, pytest.raises(UsageError, match="itself uses"):
        send(run.client("n1"))


def test_the_only_lock_of_a_service_may_stay_held(simulated):
    with simulated("lock", seed=1, options={"keys": "1"}) as run:
        assert run.client(run.leader(), timeout_s=60).acquire("l0", ttl_s=600)


@pytest.mark.parametrize(("workload", "f"), [("txn-append", "append"), ("txn-register", "w")])
def test_what_a_transaction_of_the_test_wrote_is_read_at_the_end(simulated, workload, f):
    def is_read(run):
        return any(part[:2] == ["r", "x"] for txn in run.requests.ok("txn") for part in txn.arguments["value"])

    with simulated(workload, checks=is_read, seed=1) as run:
        assert run.client(run.leader()).transact([(f, "x", 1)])


def test_a_log_of_the_test_is_read_at_the_end():
    workload = LogWorkload({"keys": "1"})
    channel = SimpleNamespace(is_own_library=False, send=lambda _: Sent("ok", "", None, 1, 0))
    assert LogRequests(channel, Memory(workload, FULL, False)).send("mine", 1_000_000)
    assert workload._own_keys == ["mine"]


def test_a_comparison_expects_the_revision_that_the_test_gives(simulated):
    with simulated("keyspace", seed=1) as run:
        client = run.client(run.leader())
        revision = client.commit([Put("a", 1)]).value.revision
        assert not client.commit([Compare("a", 0), Put("a", 2)])
        assert run.client(run.leader()).commit([Compare("a", revision), Put("a", 3)])


def test_a_put_of_none_is_refused(simulated):
    with simulated("watch", seed=1) as run, pytest.raises(UsageError, match="delete"):
        run.client("n1").put("x", None)


@pytest.mark.parametrize(("workload", "seed"), [("election", 5), ("election", 10), ("lock", 7), ("lock", 14)])
def test_a_run_has_a_verdict_although_the_clients_of_its_load_never_met(simulated, workload, seed):
    with simulated(workload, load=False, seed=seed) as run:
        run.sleep(2)


@pytest.mark.parametrize(("workload", "seed"), [("watch", 1), ("txn-append", 0), ("task-claim", 0)])
def test_the_load_runs_after_a_block_without_load(simulated, workload, seed):
    with simulated(workload, load=False, seed=seed) as run:
        run.sleep(2)
