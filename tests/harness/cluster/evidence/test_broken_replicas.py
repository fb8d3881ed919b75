"""Whole runs, in virtual time, in which one operation fails for good on some nodes."""

import asyncio
from copy import copy
from functools import partial

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import Definite, Indefinite, NotLeader
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.evidence.refusals import equal_replicas
from kingslayer.harness.run.routes import EarlyGrant
from tests.harness.evidence_systems import now_s
from tests.harness.plain_services import FORMS, Plain, Row
from tests.wording import gives
from tests.workloads.test_plain_services import config

FAULTS = '[[fault]]\nkind = "pause"\nat = 10\nlasts = 1\nparams = { target = "one", nodes = ["n2"] }\n'
BROKEN_S = 10.5
ERROR = Indefinite("500")
TAKEN = Definite("taken", None)


class Replicas(Plain):
    """The operation `f` raises what `trouble` returns for a node, the seconds since the boot, and a taken key."""

    f = trouble = None

    async def boot(self, nodes):
        self.booted_s = now_s()
        await super().boot(nodes)

    def client(self, node, options):
        async def call(method, *args):
            is_taken = isinstance(args[0], str) and self.service.rows.get(args[0], Row()).until_s > now_s() + 0.5
            if error := self.trouble(node.name, now_s() - self.booted_s, is_taken):
                await asyncio.sleep(0.05)
                raise copy(error)
            return await method(*args)

        client = super().client(node, options)
        setattr(client, self.f, partial(call, getattr(client, self.f)))
        return client


@pytest.fixture
def run(tmp_path, monkeypatch):
    def run(form, f, trouble):
        monkeypatch.setattr(Replicas, "f", f)
        monkeypatch.setattr(Replicas, "trouble", staticmethod(trouble))
        (faults := tmp_path / "faults.toml").write_text(FAULTS)
        usual = config(form, nemesis=(str(faults),))
        return testbeds.run(replace(usual, system=f"{__name__}:Replicas"), tmp_path, has_report=False).summary

    return run


@pytest.mark.parametrize(
    ("form", "f"),
    [
        *(("tokens", f) for f in ("submit", "claim", "heartbeat", "complete")),
        *(("fixed lock", f) for f in ("try_acquire", "extend", "release")),
        *(("election without terms", f) for f in ("campaign", "renew", "resign")),
        ("bare leases", "keep_alive"),
    ],
)
def test_a_replica_that_fails_one_operation_for_good_has_not_recovered(run, form, f):
    summary = run(form, f, lambda node, time_s, _: node == "n2" and time_s > BROKEN_S and ERROR)
    (anomaly,) = summary.anomalies
    assert anomaly.kind == "never recovered"
    assert gives(anomaly.summary, "n2", f, "500")


@pytest.mark.parametrize(
    "trouble",
    [
        lambda node, time_s, _: node == "n2" and BROKEN_S < time_s < 60 and ERROR,
        lambda node, time_s, _: node == "n2" and time_s > BROKEN_S and NotLeader(),
        lambda node, time_s, _: node == "n2" and ERROR,
        lambda node, time_s, is_taken: node != ("n2" if time_s < BROKEN_S else "n1") and not is_taken and ERROR,
    ],
    ids=["it recovers late", "it does not lead", "it never did that", "followers only refuse what is taken"],
)
def test_a_replica_that_may_be_right_is_not_accused(run, trouble):
    assert run("fixed lock", "try_acquire", trouble).verdict == "valid"


def test_a_standby_that_granted_only_during_the_fault_is_not_accused(run):
    """A standby passes although it tells observers the leader all the time."""
    summary = run("election without terms", "campaign", lambda node, s, _: node == "n3" and not 10.5 < s < 15 and ERROR)
    assert summary.verdict == "valid"


def unrecovered(summary):
    return [anomaly.summary.split()[0] for anomaly in summary.anomalies if anomaly.kind == "never recovered"]


@pytest.mark.parametrize(("form", "f"), [("fixed lock", "try_acquire"), ("election without terms", "campaign")])
def test_replicas_that_refuse_fresh_keys_for_good_have_not_recovered(run, form, f):
    summary = run(form, f, lambda node, time_s, _: node != "n1" and time_s > BROKEN_S and TAKEN)
    assert unrecovered(summary) == ["n2", "n3"]


@pytest.mark.parametrize("failover_s", [5, BROKEN_S])
def test_a_former_leader_may_say_no(run, failover_s):
    summary = run("fixed lock", "try_acquire", lambda node, s, _: node != ("n2" if s < failover_s else "n1") and TAKEN)
    assert not unrecovered(summary)


@pytest.mark.parametrize(("timer", "accused"), [({"lock_delay_s": 200}, []), ({"ttl_max_s": 200}, []), ({}, ["n2"])])
def test_a_replica_may_refuse_until_old_holds_have_ended(run, monkeypatch, timer, accused):
    kind, features = FORMS["fixed lock"]
    monkeypatch.setitem(FORMS, "fixed lock", (kind, replace(features, ttl_s=None, **timer)))
    summary = run("fixed lock", "try_acquire", lambda node, s, _: node == "n2" and BROKEN_S < s < 210 and TAKEN)
    assert unrecovered(summary) == accused


@pytest.mark.parametrize(
    ("nodes", "keys", "equals"),
    [
        ("ababab", "kkklmn", {"a", "b"}),
        ("ababab", "klklkl", set()),
        ("aababb", "kkkkkk", set()),
        ("aaaaabbbbb" * 3, "k" * 30, set()),
    ],
    ids=["replicas", "shards", "a late answer of a former leader", "unstable leaders"],
)
def test_equal_replicas_grant_the_same_keys_side_by_side(nodes, keys, equals):
    assert equal_replicas([EarlyGrant(node, key, "acquire") for node, key in zip(nodes, keys, strict=True)]) == equals
