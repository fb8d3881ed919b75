"""Makes a System of `Workers`: the nodes are those of its server, and each client is an instance of its class."""

from __future__ import annotations

import copy
import inspect
import itertools
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random
from types import ModuleType
from typing import TYPE_CHECKING, Any, ClassVar, Final

from kingslayer.addons.libraries.library.instance import WorkerRecipe
from kingslayer.addons.libraries.library.run import Workers, name_of, recipe_of
from kingslayer.addons.libraries.recipes.built_in import (
    CHOICES,
    BuiltInUse,
    class_of,
    declared_features,
    facets_of,
    use_of,
)
from kingslayer.addons.libraries.recipes.channel import InstanceChannel, new_suffix
from kingslayer.addons.libraries.recipes.client import InstanceFacet
from kingslayer.addons.libraries.recipes.single import CommandServer, IdleNode, Postgres
from kingslayer.addons.libraries.recipes.switches import ThreadSwitches
from kingslayer.addons.libraries.shared.server import Address, Addresses, Server
from kingslayer.addons.libraries.shared.server_cluster import local_backends
from kingslayer.addons.libraries.shared.server_nodes import set_up
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.described import postgres
from kingslayer.clusters.systems.described.facet import DescribedFacet
from kingslayer.clusters.systems.store_cluster import StoreCluster
from kingslayer.nemesis import FAMILIES
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.workloads.tasks.task_claim import TIMEOUT_S
from kingslayer.workloads.workload import seconds_option

_OF_OTHER_CHECKS: Final = ("timeout", "checks_owner", "renews", "deadline", "virtual_time")
_KEY_SUFFIX: Final = "_KINGSLAYER_KEY_SUFFIX"
"""The environment variable by which client processes, which never boot, inherit the run's suffix of keys."""

if TYPE_CHECKING:
    _Servers = IdleNode
else:
    _Servers = object


class _WithInstances(_Servers):
    """Replaces the clients of the System that follows it among the bases of a class."""

    recipe: ClassVar[WorkerRecipe]
    server: ClassVar[Server | None]
    primitives: ClassVar[Sequence[Primitive]]
    built_ins: ClassVar[Mapping[str, BuiltInUse]]
    server_version: ClassVar[str]
    port: int

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version or self.server_version, {**(self.server.options if self.server else {}), **options})
        self.facets: dict[str, Any] = {own.name: partial(self._own_facet, own) for own in self.primitives}
        self.facets |= {name: partial(self._built_in_facet, use) for name, use in self.built_ins.items()}
        self.nodes: Sequence[Node] = ()
        self._key_suffix = os.environ.get(_KEY_SUFFIX, "")
        self._worker_numbers = itertools.count(1)
        self._switches = None if self.server else ThreadSwitches(Random(options.get("seed")))  # noqa: S311

    async def boot(self, nodes: Sequence[Node]) -> None:
        """Start the servers, and do the user's setup."""
        # A library's memory and files outlive a run, and so may a thread that hangs.
        self._key_suffix = new_suffix()
        os.environ[_KEY_SUFFIX] = self._key_suffix
        self.nodes = nodes
        await super().boot(nodes)
        if self.server:
            await set_up(self.server, self._address_at(nodes[0], self.server))

    def _own_facet(self, primitive: Primitive, node: Node, options: Mapping[str, Any]) -> InstanceFacet:
        return InstanceFacet(self._recipe_at(node), primitive, self._key_suffix, self._switches)

    def _built_in_facet(self, use: BuiltInUse, node: Node, options: Mapping[str, Any]) -> DescribedFacet:
        channel = InstanceChannel(self._recipe_at(node), use, self._key_suffix, self._switches)
        claim_timeout_s = use.features.allowed_ttl_s(seconds_option(options, "timeout", TIMEOUT_S))
        return DescribedFacet(use.facet, channel, use.features, claim_timeout_s)

    def _recipe_at(self, node: Node) -> WorkerRecipe:
        """Return how a new worker's instance is made, as a client of this node."""
        address = [self._address_at(node, self.server)] if self.server else []
        connect = partial(self.recipe.connect, f"w{os.getpid()}_{next(self._worker_numbers)}", *address)
        return self.recipe._replace(connect=connect)

    def _address_at(self, node: Node, server: Server) -> Address:
        """Return the addresses of all nodes, with this one first."""
        if server.command:
            numeric = Address(server.address_with(self.port).replace("localhost:", "127.0.0.1:"))
            return numeric.at(node.ip, self.port)
        others = [other for other in self.nodes if other.name != node.name]
        return Addresses(",".join(f"{member.ip}:{self.port}" for member in (node, *others)))


def system_in(module: ModuleType, value: Workers) -> type:
    """Return the System of a module's variable, with the primitives that fit."""
    primitives = primitives_in(vars(module), value)
    if not primitives:
        what = f"{module.__name__} has no Primitive whose operations are methods of {name_of(value)}"
        raise UsageError(what, "define or import one in that module, or add the methods of a built-in one")
    return system_class(value, primitives, module.__name__)


def primitives_in(variables: Mapping[str, Any], workers: Workers) -> list[Primitive | str]:
    """Return the primitives of workers in a module: its own ones that fit, and the built-in ones in `features`.

    Only if there are none do the methods choose built-in ones: a semaphore has `acquire` and `release`, too.
    """
    own = [*dict.fromkeys(found for found in variables.values() if isinstance(found, Primitive))]
    user_class = class_of(workers)
    if user_class:
        own = [found for found in own if all(hasattr(user_class, f) for f in found.operations)]
    named: list[Primitive | str] = [*own, *declared_features(workers)]
    if named or user_class is None:
        return named
    return [*facets_of(user_class)]


def system_class(workers: Workers, primitives: Sequence[Primitive | str], module_name: str) -> type:
    """Return a System that counts as a class of the user's module. Raise UsageError for an argument that is wrong.

    A built-in primitive is given by its name.
    """
    for name in _OF_OTHER_CHECKS:
        if getattr(workers, name):
            hint = "leave it out; a lock, an election or tasks state such facts in `features`"
            raise UsageError(f"`{name}` of Workers does not apply to a primitive", hint)
    server = None if workers.server is None else Server.of(workers.server)
    bound = [_bound_to_clients(primitive) for primitive in primitives if not isinstance(primitive, str)]
    built_ins = {name: use_of(workers, name) for name in primitives if isinstance(name, str)}
    members: dict[str, Any] = {
        "__module__": module_name,
        "recipe": recipe_of(workers),
        "server": server,
        "primitives": bound,
        "built_ins": built_ins,
    }
    _require_constructor(workers)

    base: Any
    if server and server.system not in ("", postgres.NAME):
        cluster = StoreCluster(server.system, server.nodes, server.options, seed=0)
        with suppress(ClusterError):  # the run reports it
            cluster.obtain()
        built_in = cluster.system
        base = type(built_in)
        backends = local_backends(built_in)
        members |= {"node_count": server.nodes, "server_version": built_in.version, "backends": backends}
        if not built_in.boots_with_client:
            members["extra"] = ""
    else:
        base = _single(server)
        members |= {"node_count": 1, "server_version": "", "name": name_of(workers)}
    if server and server.backend:
        members["backends"] = (server.backend,)

    members["info"] = replace(
        base.info,
        extends=bound,
        features={name: use.features for name, use in built_ins.items()},
        bug_facets={},
        clients_ask_all=members["node_count"] != 1,
        no_errors=workers.no_errors,
        without=workers.without,
        not_in_all=base.info.not_in_all if server else dict.fromkeys(FAMILIES, "there is no server"),
    )
    return type(name_of(workers), (_WithInstances, base), members)


def _require_constructor(workers: Workers) -> None:
    """Raise UsageError if the class does not take its arguments. A run would try to connect until its end."""
    arguments = ["worker"] if workers.server is None else ["worker", "address"]
    try:
        with suppress(ValueError):  # a class that is written in C may have no signature
            inspect.signature(workers.connect, follow_wrapped=False).bind(*arguments)
    except TypeError as error:
        what = f"kingslayer cannot call {name_of(workers)}({', '.join(arguments)}): {error}"
        raise UsageError(what, "it gets a worker's name, and an address if there is a server") from None


def _single(server: Server | None) -> type[IdleNode]:
    if server is None:
        return IdleNode
    if not (server.command or server.system):
        what = "kingslayer must start the server of a primitive itself, because each run begins without data"
        raise UsageError(what, "give Server(command=…) or Server(system=…)")
    return Postgres if server.system else CommandServer


def _bound_to_clients(primitive: Primitive) -> Primitive:
    if not isinstance(primitive, Primitive):
        raise UsageError(f"Workers cannot check {primitive!r}", CHOICES)
    if primitive.extends:
        raise UsageError("Workers can check only a Primitive without `extends`", "list all of its operations")
    bound = copy.copy(primitive)
    bound.traits = primitive.traits | {Trait.CLIENT_STATE}
    return bound
