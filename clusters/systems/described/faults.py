"""Implements [faults.NAME] of a description, and its short form in [actions]."""

from __future__ import annotations

import shlex
from typing import Annotated, Any, Final, cast

import msgspec

from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import UsageError
from kingslayer.api.fault_nodes import AsyncFaultNode
from kingslayer.api.own_faults import TIMEOUT_S, FaultStep, OwnFault
from kingslayer.clusters.systems.described import actions, templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.members import MembershipHost
from kingslayer.clusters.systems.described.steps import step_of
from kingslayer.clusters.systems.described.tables import require_keys, shape, table
from kingslayer.history.effects import Effect

STEPS: Final = ("do", "took", "heal")
ON_NODE: Final = "on_node"
OF_LEADER: Final = ("leader.name", "leader.ip")

StepOfFault = Annotated[Any, shape("step-of-fault")]


class OnNodeTable(msgspec.Struct, kw_only=True):
    """A step of a fault that runs on the node."""

    on_node: str
    """A line for `sh`, which runs on the node, in its folder. For a server in an image, it runs beside the image."""


class FaultTable(msgspec.Struct, kw_only=True):
    """A fault of your own. `--nemesis all` and the suite include it, unless `not_in_all` has it or `survives` lacks it.

    `do`, `took` and `heal` run for all nodes of the fault at once. Each is a [step](#steps), or a table with `on_node`.
    It may use `{leader.ip}` and `{leader.name}`, and then waits until a leader is known.
    """

    do: StepOfFault
    """The action. It is repeated only while it certainly does nothing, as when the connection is refused."""
    took: StepOfFault = None
    """The proof that the action had its effect. It is repeated until it succeeds.

    After `heal`, it must fail again. Otherwise the heal had no effect, and the run is an error.
    """
    heal: StepOfFault = None
    """Ends the fault. It is repeated until it succeeds, and also follows a failed action."""
    target: str | list[str] = "one"
    """`one`, `leader`, `minority`, `majority`, `all` or `all-but-leader`. From a list, each fault draws one."""
    effects: str | list[str] = []
    """What the fault does to a server, which decides [what it excuses](checks.md#excuses).

    `kills` and `restarts` include `signals`, so the action may end the server in any way. If an effect lets a server
    stop, the heal starts it again.
    """
    while_stopped: bool = False
    """Whether the server is killed before `do`, and started after `took`. It is also stopped for `heal`."""
    shares: str | list[str] = []
    """With `"servers"`, faults such as `kill` may hit its nodes meanwhile. With `"access"`, the fault `access` may."""
    timeout_s: float = TIMEOUT_S
    """The time limit for each of the three steps, up to 120."""


def faults_of(description: Description) -> list[OwnFault]:
    """Return the faults in a description's tables.

    Raises:
        UsageError: the description is wrong.
    """
    faults = [
        _fault(name, raw, description, description.where(f"faults.{name}")) for name, raw in description.faults.items()
    ]
    for name, raw in description.actions.items():
        where = description.where("actions", name)
        if name in actions.NAMES:
            faults.append(_of_admin_action(name, where))
        elif name.replace("_", "-") in actions.NAMES:
            raise UsageError(f"{where} is misspelt", f"write {name.replace('_', '-')}")
        else:
            faults.append(OwnFault(name=name, source=where, action=_step(raw, description, where)))
    return faults


def host_steps(description: Description) -> list[Any]:
    """Return the raw steps of [faults] that do not run on a node."""
    steps = [raw.get(key) for raw in description.faults.values() for key in STEPS]
    return [step for step in steps if not _is_on_node(step)]


def _is_on_node(raw_step: Any) -> bool:
    return isinstance(raw_step, dict) and ON_NODE in raw_step


def _fault(name: str, raw: Any, description: Description, where: str) -> OwnFault:
    settings = msgspec.structs.asdict(table(raw, FaultTable, where))
    raw_steps = {key: settings.pop(key) for key in STEPS}
    steps = {key: _step(step, description, f"{where} {key}") for key, step in raw_steps.items() if step is not None}
    return OwnFault(
        name=name, source=where, action=steps["do"], proof=steps.get("took"), healing=steps.get("heal"), **settings
    )


def _of_admin_action(name: str, where: str) -> OwnFault:
    """Return the fault that performs just one of the actions of the family `admin`."""

    async def act(node: AsyncFaultNode) -> None:
        system = node.cluster.system
        await actions_of(system)[name](system, node.cluster.nodes[node.name])

    effects = [Effect.COMPACTS] if name == "compact" else []
    return OwnFault(name=name, source=where, action=act, effects=effects, why_only_by_name="`admin` performs it")


def _step(raw: Any, description: Description, where: str) -> FaultStep:
    """Parse a request, a command on this host, or a line for the node's shell. The step returns True, or raises."""
    names_leader = not templates.names_in(raw).isdisjoint(OF_LEADER)

    async def values_of(node: AsyncFaultNode) -> templates.Values:
        values = cast("MembershipHost", node.cluster.system).values(node.cluster.nodes[node.name])
        if not names_leader:
            return values
        leader = await node.leader()
        return {**values, "leader.name": leader.name, "leader.ip": leader.ip}

    if _is_on_node(raw):
        line = _shell_line(raw, description, where)

        async def run_on_node(node: AsyncFaultNode) -> bool:
            await node.run(templates.fill(line, await values_of(node), shlex.quote))
            return True

        return run_on_node

    send = step_of(raw, description, where, OF_LEADER)

    async def run_from_here(node: AsyncFaultNode) -> bool:
        await send(await values_of(node))
        return True

    return run_from_here


def _shell_line(raw: dict[str, Any], description: Description, where: str) -> str:
    require_keys(raw, OnNodeTable.__struct_fields__, (), where)
    line = raw[ON_NODE]
    if not (isinstance(line, str) and line.strip()):
        raise UsageError(f"{where} {ON_NODE} is not a command", 'write a line for the shell, such as "rm -r cache"')
    templates.check(line, (*description.placeholders, *OF_LEADER), where)
    return line
