"""Whatever a test sends under whatever faults, a correct server is not accused, and the run has a verdict."""

from __future__ import annotations

import itertools
from contextlib import ExitStack, suppress
from functools import partial
from types import SimpleNamespace

import pytest
from hypothesis import note, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from kingslayer import Task, UsageError
from kingslayer.api.facets import Compare, Put
from kingslayer.api.features import FULL
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.plugin.experiments import RunExperiment
from kingslayer.workloads.data.log import LogWorkload
from kingslayer.workloads.requests.base import Memory, Sent
from kingslayer.workloads.requests.data import LogRequests

KEYS = ("a", "b")
EXPERIMENTS = settings(max_examples=max(8, settings().max_examples // 4), stateful_step_count=12)
"""Each example is a whole simulated run."""


def register(client, choose, number, grants):
    key = choose([*KEYS, 0])
    return [partial(client.read, key), partial(client.write, key, number % 3), partial(client.cas, key, number % 3, 1)]


def lock(client, choose, number, grants):
    take = partial(choose([client.try_acquire, client.acquire]), choose(KEYS), choose([1, 3, 600]))
    reports = [client.release, client.is_held, partial(client.extend, ttl_s=3)]
    return [take, *(partial(report, grant) for report in reports for grant in grants)]


def lease(client, choose, number, grants):
    requests = [partial(client.grant, choose([2, 600]))]
    for grant in grants:
        key = f"k{grant.id}"
        requests += [partial(client.keep_alive, grant), partial(client.revoke, grant)]
        requests += [partial(client.attach, key, number, grant), partial(client.read, key)]
    return requests


def tasks(client, choose, number, grants):
    task = Task(f"task{number}", timeout_s=choose([1, 600]), retries_max=2)
    reports = [
        partial(report, grant) for report in (client.complete, client.fail, client.heartbeat) for grant in grants
    ]
    return [partial(client.submit, task), partial(client.claim, "w"), *reports]


def watch(client, choose, number, grants):
    key = choose([*KEYS, "a/1"])
    return [partial(client.put, key, number), partial(client.delete, key), partial(client.watch, key, 1, 0.3)]


REQUESTS = {"register": register, "lock": lock, "lease": lease, "task-claim": tasks, "watch": watch}
GRANTING = ("acquire", "try_acquire", "grant", "claim")
nodes = st.sampled_from(["n1", "n2", "n3"])


def steps_of(simulated, workload):
    """Return a state machine whose rules are the steps of one experiment. The end of its block judges the run."""
    # A claim whose answer is lost would keep its task for longer than a run can wait.
    faults = ["clock"] if workload == "task-claim" else ["clock", "kill", "pause", "partition"]

    class Steps(RuleBasedStateMachine):
        def __init__(self):
            super().__init__()
            self.block = ExitStack()
            self.numbers = itertools.count(1)

        @initialize(seed=st.integers(0, 1000), has_load=st.booleans())
        def begin(self, seed, has_load):
            self.run = self.block.enter_context(simulated(workload, seed=seed, load=has_load))
            self.clients = {node: self.run.client(node) for node in self.run.nodes}
            self.grants = {node: [] for node in self.run.nodes}

        @rule(fault=st.sampled_from(faults), node=nodes, data=st.data())
        def change_the_fault(self, fault, node, data):
            self.run.heal()
            getattr(self.run, fault)(node)
            self.send(data)

        @rule(seconds=st.floats(0, 3), data=st.data())
        def sleep(self, seconds, data):
            self.run.sleep(seconds)
            self.send(data)

        @rule(data=st.data())
        def send(self, data):
            """Send some requests. The other rules do so too, because Hypothesis may disable any rule in an example."""
            for node in data.draw(st.lists(nodes, min_size=1, max_size=8), label="clients"):
                self._send_one(node, data)

        def _send_one(self, node, data):
            def choose(options):
                return options[data.draw(st.integers(0, len(options) - 1))]

            request = choose(REQUESTS[workload](self.clients[node], choose, next(self.numbers), self.grants[node]))
            name = request.func.__name__
            note(f"{node}: {name}{request.args}")
            with suppress(UsageError, AssertionError):  # a request that fails has no value
                answer = request()
                if name in GRANTING and answer.value:
                    self.grants[node].append(answer.value)

        def teardown(self):
            self.block.close()

    return Steps


@pytest.fixture
def simulated(request, tmp_path):
    runner = RunExperiment(configure("coordinator", {}), request.node, tmp_path)
    return partial(runner.experiment, system="coordinator", backend="simulated", nodes=3)


@pytest.mark.parametrize("workload", REQUESTS)
def test_random_steps_are_valid(simulated, workload):
    run_state_machine_as_test(steps_of(simulated, workload), settings=EXPERIMENTS)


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
