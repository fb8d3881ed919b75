"""After its faults, a service must serve what it served before. A slow recovery is no anomaly by itself."""

from dataclasses import replace

import pytest

from kingslayer.api.errors import ErrorReply
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from tests.harness.evidence_systems import Intercepted
from tests.harness.silent import Silent

KILL_ALL = '[[fault]]\nkind = "kill"\nat = 3\nlasts = 1\nparams = { target = "all" }\n'


class RecoversSlowly(Intercepted):
    """Its nodes are ready at once, but fail each request for 40 s after a restart."""

    async def call(self, name, method, *args):
        if self.has_restarted_within(40):
            raise ErrorReply("503")
        return await method(*args)


class PromisesMore(RecoversSlowly):
    info = replace(Memory.info, available=True, failover_s=1)


class NeverRecovers(Intercepted):
    async def call(self, name, method, *args):
        if self.restarted_s:
            raise ErrorReply("503")
        return await method(*args)


class OneNodeLosesKeys(Intercepted):
    """After a restart, n2 fails to read the keys that nobody had read since their last write."""

    async def boot(self, nodes):
        self.cold = set()
        await super().boot(nodes)

    async def call(self, name, method, *args):
        if not self.restarted_s and name in ("read", "write"):
            (self.cold.add if name == "write" else self.cold.discard)(args[0])
        elif name == "read" and method.__self__._node.name == "n2" and args[0] in self.cold:
            raise ErrorReply("500")
        return await method(*args)


class EachNodeLosesKeys(Intercepted):
    """After a restart, each old key is unreadable on one node."""

    async def boot(self, nodes):
        self.lost_on = {}
        await super().boot(nodes)

    async def call(self, name, method, *args):
        if not self.restarted_s and name == "write":
            self.lost_on.setdefault(args[0], f"n{len(self.lost_on) % 3 + 1}")
        elif self.restarted_s and name == "read" and method.__self__._node.name == self.lost_on.get(args[0]):
            raise ErrorReply("500")
        return await method(*args)


class OneNodeLosesAKey(Intercepted):
    """After a restart, n2 fails the first old key for which it is asked."""

    fails = ("read",)

    async def boot(self, nodes):
        self.old = set()
        self.lost = None
        await super().boot(nodes)

    async def call(self, name, method, *args):
        if not self.restarted_s and name == "write":
            self.old.add(args[0])
        elif self.restarted_s and args and method.__self__._node.name == "n2":
            if self.lost is None and name in self.fails and args[0] in self.old:
                self.lost = args[0]
            if args[0] == self.lost and self.is_lost():
                raise ErrorReply("500")
        return await method(*args)

    def is_lost(self):
        return True


class OneNodeFailsAWriteFirst(OneNodeLosesAKey):
    fails = ("write", "cas")


class OneNodeFindsItsKey(OneNodeLosesAKey):
    def is_lost(self):
        return self.has_restarted_within(30)


def play(folder, system, time_limit_s, seed=1, witnesses="yes"):
    (folder / "faults.toml").write_text(KILL_ALL)
    values = {"backend": "simulated", "nodes": 3, "seed": seed, "rate": 60.0, "time_limit": time_limit_s}
    values |= {"workload": "register", "nemesis": (str(folder / "faults.toml"),), "options": {"witnesses": witnesses}}
    return testbeds.run(configure(f"{__name__}:{system.__name__}", values), folder, Silent(), has_report=False).summary


def kinds(summary):
    return {anomaly.kind for anomaly in summary.anomalies}


def test_a_slow_recovery_is_valid_even_at_the_end_of_a_run(tmp_path):
    summary = play(tmp_path, RecoversSlowly, 5)
    assert summary.verdict == "valid", summary.reasons


def test_a_slow_recovery_breaks_the_promise_of_availability(tmp_path):
    assert kinds(play(tmp_path, PromisesMore, 50)) == {"outage"}


def test_a_service_that_never_recovers_is_stuck(tmp_path):
    assert kinds(play(tmp_path, NeverRecovers, 5)) == {"stuck"}


@pytest.mark.parametrize(("system", "expected"), [(OneNodeLosesKeys, {"never recovered"}), (Memory, set())])
def test_each_node_must_read_the_old_keys(system, expected, tmp_path):
    assert kinds(play(tmp_path, system, 8)) == expected


def test_nodes_that_lose_different_keys_do_not_excuse_each_other(tmp_path):
    assert kinds(play(tmp_path, EachNodeLosesKeys, 8, seed=2)) == {"never recovered"}


@pytest.mark.parametrize(
    ("system", "with_seed", "expected"),
    [
        (OneNodeLosesAKey, 1, {"never recovered"}),
        (OneNodeFailsAWriteFirst, 2, {"never recovered"}),
        (OneNodeFindsItsKey, 1, set()),
    ],
)
def test_a_node_is_asked_again_for_a_key_that_it_failed_under_load(system, with_seed, expected, tmp_path):
    """With these seeds, the final phase reads the key on another node."""
    assert kinds(play(tmp_path, system, 8, with_seed, witnesses="no")) == expected
