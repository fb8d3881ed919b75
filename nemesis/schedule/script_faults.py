"""Faults as the steps of a script: `kill leader`, `partition halves lasts=5`, `process all action=stop`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from random import Random
from typing import Any, Final, get_args

from kingslayer.api.errors import UsageError
from kingslayer.history.effects import Effect
from kingslayer.history.scripts import Lines, ScriptMistake, faults_in, is_fault
from kingslayer.nemesis.families import FAMILIES
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.grudge import Shape
from kingslayer.nemesis.schedule.language import FaultTable, checked_step
from kingslayer.nemesis.schedule.plan import plan
from kingslayer.nemesis.targets import LEADER, sizes
from kingslayer.options.config import Schedule, Step
from kingslayer.options.limits import RUN_S_MAX

GAP_S: Final = 0.5
"""The planned time before each fault. The fault also waits until the scripts have reached it."""
RESTART_S: Final = 0.2
LASTS_S: Final = 3.0
"""How long a fault lasts by default. RESTART_S applies if it restarts all nodes, since none can take over."""
_SEEDED_PARAMS: Final = ("nodes", "otherwise", "order")
"""The parameters that the seed chooses."""


def plan_script(lines: Lines, nodes: Sequence[str], random: Random, time_limit_s: float = RUN_S_MAX) -> Schedule:
    """Return the faults of a script, one after the other.

    Raises:
        ScriptMistake: a fault is not possible on these nodes.
    """
    steps: list[Step] = []
    for position, line in enumerate(lines):
        if not is_fault(line):
            continue
        start_s = steps[-1].stop_s + GAP_S if steps else GAP_S
        try:
            table = _table_of(line, start_s, nodes, random)
            steps.append(checked_step("this fault is not possible", table, nodes, time_limit_s, random))
        except UsageError as error:
            raise ScriptMistake.at(lines, position, error) from None
    return plan((), steps, nodes, random)


def tells_nodes_apart(lines: Lines) -> bool:
    """Return whether a script has a fault that hits only some of the nodes, or their links."""
    for name, *words in map(str.split, faults_in(lines)):
        if name not in FAMILIES:
            continue
        spares_nodes = _target_field(FAMILIES[name]) and "all" not in words
        if spares_nodes or FAMILIES[name].nodes_min > 1:
            return True
    return False


def line_of(step: Step, nodes: int) -> str:
    """Format a planned fault as a script's line, such as `kill leader lasts=5`, for a cluster of `nodes` nodes."""
    family = FAMILIES[step.kind]
    params = {name: value for name, value in step.params.items() if name not in _SEEDED_PARAMS}
    target = params.pop(_target_field(family), "")
    first_nodes = [*step.params.get("nodes", step.params.get("order", ()))][:1]
    hits_episode_leader = target == "one" and step.episode and first_nodes == ["n1"]
    if target and nodes == 1:
        target = "all"
    elif target == "isolate-leader" or hits_episode_leader:
        target = LEADER
    elif target in ("halves", "one-way") and step.episode and first_nodes == ["n1"]:
        params["order"] = step.params["order"]  # it keeps the leader on the smaller side

    lasts_s = round(step.when.lasts_s if step.when else step.stop_s - step.start_s, 2)
    if lasts_s != _default_duration_s(family, target):
        params["lasts"] = lasts_s
    arguments = [f"{name}={_text_of(value)}" for name, value in params.items()]
    return " ".join(filter(None, (step.kind, target, *arguments)))


def _table_of(line: str, start_s: float, nodes: Sequence[str], random: Random) -> FaultTable:
    """Parse a script's line, such as `partition halves lasts=5`, into a [[fault]] table."""
    name, *words = line.split()
    if name not in FAMILIES:
        hint = f"write a request as `ACTOR: OPERATION`, a wait as `wait until MOMENT`, or one of {', '.join(FAMILIES)}"
        raise UsageError(f"unknown fault {name!r}", hint)
    family = FAMILIES[name]
    family.check_count(len(nodes))

    target = " ".join(word for word in words if "=" not in word)
    pairs = (word.split("=", 1) for word in words if "=" in word)
    arguments = {key: _value_of(text) for key, text in pairs}

    lasts_s = arguments.pop("lasts", _default_duration_s(family, target))
    if type(lasts_s) not in (int, float):
        raise UsageError(f"lasts={lasts_s} is not valid", "give a number of seconds")
    params = arguments or family.plan_untargeted(random, nodes)
    params |= _target_params(family, target, len(nodes))
    # In an episode, the run guesses the leader of nodes that report none.
    return FaultTable(kind=name, at=start_s, lasts=lasts_s, params=params, episode=1)


def _target_params(family: Family, target: str, node_count: int) -> dict[str, str]:
    """Return the parameter for a script's target word: "leader" gives a partition {"shape": "isolate-leader"}."""
    field = _target_field(family)
    if not field:
        if target:
            raise UsageError(f"{family.name} has no target", f"remove {target!r}")
        return {}

    value_by_target: dict[str, str] = {name: name for name in sizes(node_count)}
    if field == "shape":
        value_by_target = {LEADER: "isolate-leader"} | {name: name for name in get_args(Shape)}
    if family.name == "packets":
        value_by_target["all"] = "all"
    if target not in value_by_target:
        message = f"unknown target {target!r}" if target else "the fault needs a target"
        raise UsageError(message, f"choose one of {', '.join(value_by_target)}")
    return {field: value_by_target[target]}


def _target_field(family: Family) -> str:
    """Return the parameter that says where a fault strikes; an empty string if there is no choice."""
    return next((name for name in ("target", "shape") if name in family.params.__struct_fields__), "")


def _default_duration_s(family: Family, target: str) -> float:
    """Return how long a fault lasts if its line has no `lasts=`."""
    is_plain_restart = Effect.RESTARTS in family.effects and not family.waits
    return RESTART_S if is_plain_restart and target == "all" else LASTS_S


def _value_of(text: str) -> Any:
    """Parse an argument as JSON, or else keep it as a string. NaN and Infinity stay strings."""
    try:
        return json.loads(text, parse_constant=str)
    except (ValueError, RecursionError):
        return text


def _text_of(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
