"""Faults return their effects, the history records them, and checkers read them instead of names."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.api.parts import WriteTest
from kingslayer.checkers import SingleLeader
from kingslayer.history.effects import Effect
from kingslayer.history.op import HEAL, INJECT, Call
from kingslayer.nemesis import FAMILIES, Nemesis
from kingslayer.options.config import RunConfig
from tests import virtual_time
from tests.checkers.histories import fault, history, status
from tests.harness.virtual_runs import run


def test_the_history_has_the_declared_effects(tmp_path):
    """Each fault of a run has the effects of its family, and they are none of its parameters."""
    config = RunConfig(system="memory", nemesis=("partition", "kill", "pause"), time_limit_s=6, interval_s=1, rate=20)
    faults = run(config, tmp_path)[1].faults
    assert {each.kind for each in faults} == set(config.nemesis)
    assert all(each.effects == set(FAMILIES[each.kind].effects) and "effects" not in each.params for each in faults)


@pytest.mark.parametrize(
    ("kind", "effects", "verdict"),
    [
        ("partition", ["restarts", "of a later release"], "valid"),
        ("kill", [], "invalid"),
        ("kill", None, "valid"),
        ("partition", None, "invalid"),
        ("unheard of", None, "valid"),
    ],
)
def test_recorded_effects_count_and_names_only_without_them(kind, effects, verdict):
    """A term may go back after a fault that restarts: by its recorded effects, or in an old history by its name."""
    inject, heal = fault(kind, 2, 3, ["n1"])
    if effects is not None:
        inject = inject._replace(value=inject.value | {"effects": effects})
    events = history([status("n1", 0, 1, "follower", 5), inject, heal, status("n1", 4, 5, "follower", 4)])
    assert SingleLeader().check(events).status == verdict


@pytest.mark.parametrize("family", FAMILIES.values(), ids=FAMILIES)
def test_effects_come_with_those_that_they_imply(family):
    """A family that kills, replaces or damages also declares that it restarts."""
    if {Effect.KILLS, Effect.REPLACES_NODE, Effect.DAMAGES_DATA} & set(family.effects):
        assert Effect.RESTARTS in family.effects


def lived(params, dies, delayed=1):
    """Return the events of a fault on a node whose parts do what they are asked, as the nemesis records them."""
    node, states = AsyncMock(), ["running"]
    node.state.side_effect = lambda: states[-1]
    node.cpu.stops.return_value, node.flush_delay.count.return_value = 1, delayed
    node.disk.test_write.side_effect = lambda: WriteTest("", node.flush_delay.set.call_args.args[0])
    group = SimpleNamespace(
        nodes={"n1": node}, leader=None, restart=AsyncMock(side_effect=lambda _: states.append("running"))
    )
    value = params | {"target": "one", "nodes": ["n1"], "effects": [*FAMILIES[params["kind"]].effects]}

    async def whole():
        nemesis = Nemesis(group)
        injected = await nemesis.invoke(Call(INJECT, 0, value))
        states.append("dead" if dies else "running")
        return injected, await nemesis.invoke(Call(HEAL, 0, {"kind": params["kind"]}))

    inject, heal = fault(params["kind"], 2, 3, ["n1"])
    injected, healed = virtual_time.run(whole())
    return inject._replace(value=value, answer=injected), heal._replace(answer=healed)


@pytest.mark.parametrize(("dies", "verdict"), [(False, "invalid"), (True, "valid")])
@pytest.mark.parametrize(
    "params",
    [
        {"kind": "process", "action": "slow", "period_s": 0.05, "share": 0.5},
        {"kind": "process", "action": "burst", "period_s": 1, "share": 0.5},
        {"kind": "disk", "trouble": "slow", "hold_ms": 100},
    ],
)
def test_a_fault_that_restarted_nothing_excuses_no_lost_term(params, dies, verdict):
    """Other faults of these families restart servers. These do so only if the server has died meanwhile."""
    events = history([status("n1", 0, 1, "follower", 5), *lived(params, dies), status("n1", 4, 5, "follower", 4)])
    assert SingleLeader().check(events).status == verdict
    assert events.faults[0].has(Effect.PAUSES) == (params.get("action") == "burst")


def test_a_heal_that_failed_may_have_had_all_effects():
    """Nobody knows whether it has started a server."""
    inject, heal = lived({"kind": "disk", "trouble": "slow", "hold_ms": 100}, dies=False)
    assert history([inject, heal._replace(kind="info")]).faults[0].has(Effect.RESTARTS)


def test_a_flush_that_is_slow_by_chance_verifies_no_slow_disk():
    """On a busy machine it may take as long as the delay, although nothing has delayed it."""
    with pytest.raises(FaultError, match="delayed on n1"):
        lived({"kind": "disk", "trouble": "slow", "hold_ms": 100}, dies=False, delayed=0)


def test_slow_disks_are_healed_even_if_they_are_never_fast_at_the_same_time():
    """A disk that has passed its test write is not tried again."""
    nodes = {"n1": AsyncMock(), "n2": AsyncMock()}
    for node, times_ms in zip(nodes.values(), ([100, 1], [100, 100, 1]), strict=True):
        node.state.return_value, node.flush_delay.count.return_value = "running", 1
        node.disk.test_write.side_effect = [WriteTest("", ms) for ms in times_ms + [100] * 500]
    nemesis = Nemesis(SimpleNamespace(nodes=nodes, leader=None))

    async def whole():
        slow = {"kind": "disk", "trouble": "slow", "hold_ms": 100, "target": "all", "nodes": [*nodes]}
        await nemesis.invoke(Call(INJECT, 0, slow))
        return await nemesis.invoke(Call(HEAL, 0, {"kind": "disk"}))

    assert [write["fsync_ms"] for write in virtual_time.run(whole())["evidence"]["writes"].values()] == [1, 1]
