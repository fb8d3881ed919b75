"""Turns the machines that a test names into the parameters of a fault. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import permutations, product
from random import Random
from typing import Any, get_args, get_type_hints

from kingslayer.api.errors import UsageError
from kingslayer.api.stores import Store
from kingslayer.nemesis import family
from kingslayer.nemesis.groups import ACTIONS, GROUP, MEMBERS
from kingslayer.nemesis.schedule.language import completed_params
from kingslayer.nemesis.targets import LEADER

Names = str | Iterable[str]
"""A node, a store, a member of a store, or several of them."""


class Machines:
    """The names of a cluster's nodes and stores."""

    def __init__(self, nodes: Sequence[str], stores: Sequence[Store]) -> None:
        self.nodes = [*nodes]
        self.stores = {store.name: store for store in stores}
        self.all = [*nodes, *(name for store in stores for name in store.machines)]

    def named(self, *names: Names) -> list[str]:
        """Return the machines that some names stand for. A store stands for its members.

        Raises:
            UsageError: a name is unknown.
        """
        machines: list[str] = []
        for name in names:
            if isinstance(name, Iterable) and not isinstance(name, str):
                machines += self.named(*name)
            elif name in self.stores:
                machines += self.stores[name].members
            elif name in self.all:
                machines.append(name)
            else:
                raise UsageError(
                    f"there is no node {name!r}", f"choose from {', '.join(dict.fromkeys([*self.all, *self.stores]))}"
                )
        return [*dict.fromkeys(machines)]

    def store_of(self, machines: Sequence[str]) -> Store | None:
        """Return the store to which some machines belong; None if they are nodes."""
        if {*machines} <= {*self.nodes}:
            return None
        for store in self.stores.values():
            if {*machines} <= {*store.members}:
                return store
        raise UsageError(
            f"one fault cannot hit all of {', '.join(machines)}", "give the nodes and each store their own"
        )


def fault_params(
    kind: str, hit: Sequence[str], given: Mapping[str, Any], machines: Machines, random: Random, serving: Sequence[str]
) -> dict[str, Any]:
    """Return the parameters of a fault on some machines. Those that the test leaves open are drawn, as in a schedule.

    Args:
        serving: the members that should run, among which targets are drawn.

    Raises:
        UsageError: the fault cannot hit these machines.
    """
    fields = family(kind).params.__struct_fields__
    # A partition also has places for the machines that are down, since they may come up meanwhile.
    candidates = machines.nodes if kind == "partition" else serving or machines.nodes
    if not hit:
        return _sharing(kind, completed_params(kind, dict(given), candidates, random))

    if kind == "partition" and "shape" not in given:
        return partition_params(hit, (), (), machines) | dict(given)
    if store := machines.store_of(hit):
        if kind not in (*ACTIONS, "service-kill"):
            raise UsageError(
                f"the fault {kind} cannot hit the store {store.name}", f"use {', '.join(ACTIONS)} or partition"
            )
        return {GROUP: store.name, MEMBERS: [*hit], **given}

    aimed: dict[str, Any]
    if kind == "upgrade":  # with a longer order, it would go on to a node that still has the old version
        if len(hit) > 1:
            raise UsageError("the fault upgrade hits one node", "call it once for each node")
        aimed = {"order": [*hit]}
    elif "order" in fields:
        aimed = {"order": [*hit, *(name for name in candidates if name not in hit)]}
        if "shape" in fields:
            aimed["shape"] = "one"
    elif "nodes" in fields:
        aimed = {"target": _target(len(hit), len(candidates)), "nodes": [*hit]}
    else:
        raise UsageError(f"the fault {kind} takes no nodes", "leave them out")

    drawn = {} if given else family(kind).plan(random, candidates)
    for name in ("otherwise", *family(kind).only_on_request):
        drawn.pop(name, None)
    return _sharing(kind, drawn | aimed | dict(given))


def partition_params(
    these: Sequence[str], others: Sequence[str], links: Sequence[tuple[str, str]], machines: Machines
) -> dict[str, Any]:
    """Return the parameters of a partition, as `Experiment.partition` describes it."""
    params: dict[str, Any] = {"shape": "one", "order": machines.nodes, "shares": ["links"]}
    if len(these) == 1 and not (others or links):
        (alone,) = these
        if store := machines.store_of(these):
            return params | {GROUP: store.name, MEMBERS: [alone], "zones": True}
        order = [alone, *(name for name in machines.nodes if name != alone)]
        if len(order) > 1:
            return params | {"order": order} | ({"zones": True} if machines.stores else {})
        others = machines.all[1:]

    both_ways = [*product(these, others), *product(others, these)] if others else [*permutations(these, 2)]
    cut = [*both_ways, *links]
    if not cut or any(sender == receiver for sender, receiver in cut):
        raise UsageError("a partition needs links between different machines", 'write, for example, partition("n1")')
    return params | {"links": [[*link] for link in dict.fromkeys(cut)]}


def why_astray(params: Mapping[str, Any], result: Mapping[str, Any]) -> str:
    """Return how an injected fault differs from what a test has asked for; "" if it does not.

    A fault of a plan may choose other nodes, for example if the leader refuses to be removed.
    """
    asked = {*params.get("nodes", ())}
    if not asked or LEADER in asked or params.get("target") == "all-but-leader":
        return ""
    hit = {*result.get("removed", result.get("nodes", asked))}
    if hit == asked:
        return ""
    note = f": {result['note']}" if "note" in result else ""
    return f"has hit {', '.join(sorted(hit)) or 'no node'}, and not {', '.join(sorted(asked))}{note}"


def _target(count: int, node_count: int) -> str:
    """Return the word by which reports name some nodes."""
    if count == 1:
        return "one"
    if count == node_count:
        return "all"
    return "majority" if count > node_count / 2 else "minority"


def _sharing(kind: str, params: dict[str, Any]) -> dict[str, Any]:
    """Let a fault overlap with all that it can. The test knows why it combines them."""
    shares = get_type_hints(family(kind).params).get("shares")
    return {"shares": _words_in(shares)} | params if shares else params


def _words_in(annotation: Any) -> list[str]:
    if isinstance(annotation, str):
        return [annotation]
    return [word for part in get_args(annotation) for word in _words_in(part)]
