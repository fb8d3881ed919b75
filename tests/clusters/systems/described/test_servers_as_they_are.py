"""Descriptions of servers without a cas by value, of queues and of logs, against a stand-in on this host."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from kingslayer import workloads
from kingslayer.api.errors import ClientError, ContractError, Definite, UsageError
from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems.described import first_calls
from kingslayer.harness.cli.trial import describe
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.clients.checked_facets import checked
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.planning import workload_choice
from kingslayer.harness.cluster.trial import facets
from kingslayer.harness.cluster.trial.calls import TrialCalls
from kingslayer.harness.cluster.trial.following import Following
from kingslayer.harness.cluster.trial.run import try_facet
from kingslayer.harness.run.observer import Quiet
from tests.clusters.systems.described.described import NODES, described
from tests.harness.session.planned import chosen, hunt_of
from tests.harness.silent import Silent
from tests.support.real.stand_in import BY_VALUE, BY_VERSION, CLIENT, LOG, NO_CAS, QUEUE, StandIn

NO_CREATE = f"{BY_VERSION}create = false\n"


class IgnoresVersions(StandIn):
    def put_keys(self, key, given):
        return super().put_keys(key, {"value": given["value"]})


class CountsFromZero(StandIn):
    def get_keys(self, key, given):
        status, body = super().get_keys(key, given)
        return status, body and body | {"version": body["version"] - 1}


@pytest.fixture
def served(tmp_path, monkeypatch):
    """Return `served(tables, use)`, which returns what `use(system)` did while a stand-in ran on each node."""
    monkeypatch.setattr(facets, "LOOK_S", 0)
    monkeypatch.setattr(first_calls, "PATIENCE_S", 0)

    async def main(tables, use, quirk="none", kind=StandIn):
        ips, servers, port = [node.ip for node in NODES], [], 0
        for ip in ips:
            servers.append(await asyncio.start_server(kind(quirk, "1", ip, *ips).serve, ip, port))
            port = servers[0].sockets[0].getsockname()[1]
        try:
            return await use(described(tmp_path, CLIENT.replace("7000", str(port)) + tables))
        finally:
            for server in servers:
                server.close()

    return lambda *given, **more: asyncio.run(main(*given, **more))


async def trial(system) -> TrialCalls:
    """Call each method of the system's one facet, as `kingslayer try` does."""
    (name,), nodes, info = system.facets, {node.name: node for node in NODES}, info_of(system)
    calls = TrialCalls(name, list(nodes), info)

    def make(node):
        return checked(name, system.facets[name](nodes[node], {}), NODES, has_cas=info.has_cas)

    await try_facet(calls, partial(Following, make, calls.nodes, calls.followed), Silent())
    return calls


async def boot(system) -> None:
    (name,) = system.facets
    await first_calls.require_answers(name, system.facets[name], NODES, "my.toml", has_cas=info_of(system).has_cas)


@pytest.mark.parametrize("quirk", ["none", "sharded"])
@pytest.mark.parametrize("tables", [NO_CAS, BY_VALUE, BY_VERSION, NO_CREATE, QUEUE, LOG], ids=range(6))
def test_a_right_description_has_no_mistake(tables, quirk, served):
    """Every method works, whichever node leads a key."""
    calls = served(tables, trial, quirk)
    assert (any(calls.mistakes.values()), "close" in calls.mistakes) == (False, True), describe(calls)
    assert ("cas" in calls.mistakes) == ("cas =" in tables)
    if "register" in tables:
        assert bool(calls.followed) == (quirk == "sharded")


@pytest.mark.parametrize(
    ("tables", "kind", "method", "facts"),
    [
        (BY_VALUE.replace("{old}", "{old:text}"), StandIn, "cas", ['"if_value":"71"', "409"]),
        (BY_VALUE.replace(", no = 409", ""), StandIn, "cas", ["PUT /keys/try%20register", "409"]),
        (BY_VERSION, IgnoresVersions, "cas", ['"if_version":3', "200"]),
        (
            NO_CAS.replace('"/value"', '"/vaule"'),
            StandIn,
            "read",
            ["/vaule", "GET /keys/try%20register", '"value": 71'],
        ),
        (NO_CAS.replace("{value}", "{value:text}"), StandIn, "read", ['"value": "71"']),
        (LOG.replace(", first_offset = 0", ""), StandIn, "send", ['"offset": 1']),
    ],
    ids=["refused", "unlisted", "old version", "place", "string", "offset"],
)
def test_a_mistake_is_told_with_its_request_and_answer(tables, kind, method, facts, served, wording):
    """No traceback stands in place of the words."""
    calls = served(tables, trial, kind=kind)
    assert [each.traceback for each in calls.mistakes[method]][:1] == [""]
    mistake = calls.mistakes[method][0]
    wording([mistake.text, *mistake.exchange], *facts)
    assert mistake.exchange[-1] in "\n".join(describe(calls))


@pytest.mark.parametrize(
    ("tables", "kind", "facts"),
    [
        (NO_CAS.replace('"/value"', '"/vaule"'), StandIn, ["register.read", "/vaule"]),
        (NO_CAS.replace("{value}", "{value:text}"), StandIn, ["register.read", ":text"]),
        (BY_VERSION, CountsFromZero, ["version 0", "create"]),
        (LOG.replace(", first_offset = 0", ""), StandIn, ["log.send", "first_offset"]),
        (LOG.replace('"{message}"', "1"), StandIn, ["log.poll", "{message}"]),
        (LOG.replace('message = "/value"', 'message = "/at"'), StandIn, ["log.poll", "`message`"]),
    ],
    ids=["place", "string", "version", "offset", "fixed message", "other field"],
)
def test_what_would_accuse_the_server_is_refused_at_the_boot(tables, kind, facts, served, wording):
    """Answers that are misread on a new cluster are an error of the description, and no unknown outcomes."""
    with wording.raises(ContractError, *facts):
        served(tables, boot, kind=kind)


def test_a_cas_by_version_sets_only_what_it_expected(served):
    """A version that another client has outdated is refused, and a client that has not read the key reads first."""

    async def use(system):
        one, two = (system.facets["register"](NODES[0], {}) for _ in "12")
        await one.write("k", 1)
        assert await one.read("k") == 1
        await two.cas("k", 1, 2)
        for _ in "12":  # with its old version, and after a new read
            with pytest.raises(Definite) as refused:
                await one.cas("k", 1, 3)
        found = refused.value.observed, await one.read("k")
        await asyncio.gather(one.close(), two.close())
        return found

    assert served(BY_VERSION, use) == (2, 2)


def test_a_cas_whose_read_is_unreadable_has_failed(served):
    """The cas was never sent. A read with the same answer is unknown."""

    async def use(system):
        client = system.facets["register"](NODES[0], {})
        await client.write("k", 1)
        with pytest.raises(ClientError):
            await client.read("k")
        with pytest.raises(Definite):
            await client.cas("k", 1, 2)
        await client.close()

    served(BY_VERSION.replace('"/version"', '"/verison"'), use)


@pytest.mark.parametrize(
    ("tables", "fitting"),
    [
        (NO_CAS, ["register"]),
        (NO_CREATE, ["register"]),
        ("program = 'sh'\ncas = false", ["register"]),
        (BY_VERSION, ["register", "set", "append"]),
        (QUEUE, ["queue"]),
    ],
    ids=range(5),
)
def test_only_the_workloads_that_fit_are_run(tables, fitting, tmp_path):
    """Those that are built on cas are left out without one, and refused by name."""
    system = described(tmp_path, CLIENT + tables)
    assert workload_choice.fitting_workloads(system) == fitting
    if "set" not in fitting:
        config = configure(str(tmp_path / "kingslayer.toml"), {"workload": "set"})
        with pytest.raises(UsageError, match=fitting[0]):
            workload_choice.check_facets(config, workloads.find("set")({}), system)


@pytest.mark.netns
@pytest.mark.parametrize(
    ("top", "start", "sizes"), [("", "x", {1, 3, 4, 5}), ("", "x {others}", {3, 4, 5}), ("nodes_min = 4", "x", {4, 5})]
)
def test_a_hunt_chooses_no_cluster_that_is_too_small(top, start, sizes, tmp_path):
    """A command with {others} gets three nodes at least, and only the faults in `survives` are chosen."""
    described(tmp_path, f"{top}\nsurvives = ['kill']\n[server]\nstart = '{start}'\nready = 1\n{CLIENT}{NO_CAS}")
    configs = chosen(hunt_of(str(tmp_path / "kingslayer.toml")), 150)
    schedules = [testbeds.Testbed.find(config).prepare(config, Quiet()).schedule for config in configs[:20]]
    assert {config.workload for config in configs} == {"register"}
    assert {step.kind for schedule in schedules for step in schedule.steps} == {"kill"}
    assert {config.nodes for config in configs} == sizes


@pytest.mark.parametrize(("top", "facts"), [("nodes_min = 4", [4, 3]), ("survives = ['kil']", ["kil", "kill"])])
def test_a_run_is_held_to_the_facts(top, facts, tmp_path, wording):
    """Too few nodes and a misspelt fault are refused before anything starts."""
    described(tmp_path, f"name = 'db'\n{top}\n{CLIENT}{NO_CAS}")
    with wording.raises(UsageError, *facts, varies=r"(?<=choose from ).*"):
        testbeds.Testbed.find(configure(str(tmp_path / "kingslayer.toml"), {"nodes": 3}))
