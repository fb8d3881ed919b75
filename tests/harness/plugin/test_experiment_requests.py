"""A test's requests: how long they wait, when their clients close, and what is asked about them after the block."""

import pytest

from tests.harness.plugin.test_experiments import Played, passes

pytest_plugins = ["pytester"]

SLOW = """
import asyncio

class Slow(dict):
    def __init__(self, delay_s):
        self.delay_s = delay_s
    async def write(self, key, value):
        self[key] = value
        await asyncio.sleep(self.delay_s)

def test_it(simulated):
    with simulated("register") as run:
        with %s:
            assert run.client("n1", through=Slow(%d)).write("x", 1)
"""
NO_FAULT = "__import__('contextlib').nullcontext()"


@pytest.mark.parametrize(
    ("block", "delay_s", "outcome", "verdict"),
    [
        (NO_FAULT, 20, "passed", "valid"),
        (NO_FAULT, 40, "failed", "unknown"),
        ("run.pause('n3')", 20, "failed", "invalid"),
    ],
    ids=["slow", "too slow", "under a fault"],
)
def test_without_a_fault_a_slow_answer_accuses_nobody(pytester, block, delay_s, outcome, verdict):
    played = Played(pytester, SLOW % (block, delay_s))
    played.result.assert_outcomes(**{outcome: 1})
    assert played.run.summary().verdict == verdict
    assert ("`write` at n1" in played.output) == (verdict == "unknown")


def test_a_request_that_waits_for_a_hold_still_gives_up_and_so_does_one_in_a_wait(pytester):
    passes(
        pytester,
        SLOW.partition("def test_it")[0]
        + """
def test_it(simulated):
    with simulated("lock") as run:
        assert run.client(run.leader()).acquire("door", ttl_s=20)
        assert not run.client(run.leader()).acquire("door", ttl_s=1)

    with simulated("register") as run:
        delays_s = iter([100, 0])
        begin_s = run.now_s
        run.eventually(lambda: run.client("n1", through=Slow(next(delays_s))).write("x", 1))
        assert run.now_s < begin_s + 10
""",
    )


def test_a_dropped_client_is_closed_unless_it_holds_something(pytester):
    passes(
        pytester,
        """
        from kingslayer.harness.cluster.experiment.channel import NodeChannel

        def test_it(simulated, monkeypatch):
            closed = []
            close = NodeChannel.close
            monkeypatch.setattr(NodeChannel, "close", lambda channel: closed.append(channel.node) or close(channel))
            with simulated("lock") as run:
                kept = run.client("n1")
                run.eventually(lambda: run.client("n2").try_acquire("door", ttl_s=20))
                for _ in range(5):
                    assert not run.client("n3").try_acquire("door", ttl_s=1)
                run.client("n1")
                assert closed.count("n3") == 5 and not kept.try_acquire("door", ttl_s=1)
                assert "n1" not in closed and len({*closed}) == 1
        """,
    )


@pytest.mark.parametrize(
    ("workload", "bug", "key", "steps"),
    [
        ("lock", "lock-early-expiry", "door", 'assert client.try_acquire("door", ttl_s=20)'),
        ("election", "short-lived-leaders", "door", 'assert client.campaign("door", "me", ttl_s=20)'),
        (
            "lease",
            "lease-ends-early",
            "own0",
            'lease = client.grant(20).value; assert client.attach("k", 1, lease) and client.keep_alive(lease)',
        ),
    ],
    ids=["lock", "election", "lease"],
)
def test_the_holds_of_a_test_are_asked_about_after_its_block(pytester, workload, bug, key, steps):
    text = f"""
        def test_it(simulated):
            with simulated({workload!r}, system="memory", load=False, options=%r) as run:
                client = run.client(run.leader())
                {steps}
                run.sleep(12)
        """
    assert key in {anomaly.key for anomaly in Played(pytester, text % ({"bug": bug},)).run.summary().anomalies}
    passes(pytester, text % ({},))


@pytest.mark.parametrize(("ending", "kinds"), [("pass", []), ("store.clear()", ["stale read"])])
def test_a_value_is_read_again_through_the_client_that_wrote_it(pytester, ending, kinds):
    played = Played(
        pytester,
        f"""
        class Store(dict):
            async def write(self, key, value):
                self[key] = value
            async def read(self, key):
                return self.get(key)

        def test_it(simulated):
            with simulated("register") as run:
                store = Store()
                assert run.client("n1", through=store).write("x", 1)
                {ending}
        """,
    )
    assert played.kinds() == kinds


@pytest.mark.parametrize(("value", "verdict"), [(2, "valid"), (1, "invalid")])
def test_a_restore_must_bring_back_its_named_backup(pytester, value, verdict):
    played = Played(
        pytester,
        f"""
        class Store(dict):
            async def write(self, key, value):
                self[key] = value
            async def read(self, key):
                return self.get(key)

        def test_it(simulated):
            with simulated("register") as run:
                store = Store()
                client = run.client("n1", through=store)
                assert client.write("x", 1) and client.write("x", 2)
                with run.backing_up() as backup, pytest.raises(UsageError, match="finished"), run.restoring(backup):
                    pass
                assert client.write("x", 3)
                with run.restoring(backup):
                    store["x"] = {value}
        """,
    )
    assert played.run.summary().verdict == verdict
