"""Makes a System of `Workers`: the nodes are those of its server, and each client is an instance of its class."""

from __future__ import annotations

import copy
import inspect
import itertools
import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random
from types import ModuleType
from typing import TYPE_CHECKING, Any, ClassVar, Final

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.described import postgres
from kingslayer.clusters.systems.store_cluster import StoreCluster
from kingslayer.harness.subjects.library.instance import WorkerRecipe
from kingslayer.harness.subjects.library.run import Workers, name_of, recipe_of
from kingslayer.harness.subjects.recipes.client import InstanceFacet
from kingslayer.harness.subjects.recipes.single import CommandServer, IdleNode, Postgres
from kingslayer.harness.subjects.recipes.switches import ThreadSwitches
from kingslayer.harness.subjects.shared.server import Address, Addresses, Server
from kingslayer.harness.subjects.shared.server_cluster import local_backends
from kingslayer.harness.subjects.shared.server_nodes import set_up
from kingslayer.nemesis import FAMILIES
from kingslayer.primitives.primitive import Primitive, Trait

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
    server_version: ClassVar[str]
    port: int

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version or self.server_version, {**(self.server.options if self.server else {}), **options})
        self.facets = {primitive.name: partial(self._instance, primitive) for primitive in self.primitives}
        self.nodes: Sequence[Node] = ()
        self._key_suffix = os.environ.get(_KEY_SUFFIX, "")
        self._worker_numbers = itertools.count(1)
        self._switches = None if self.server else ThreadSwitches(Random(options.get("seed")))  # noqa: S311

    async def boot(self, nodes: Sequence[Node]) -> None:
        """Start the servers, and do the user's setup."""
        # A library's memory and files outlive a run, and so may a thread that hangs.
        self._key_suffix = f"_{secrets.token_hex(3)}"
        os.environ[_KEY_SUFFIX] = self._key_suffix
        self.nodes = nodes
        await super().boot(nodes)
        if self.server:
            await set_up(self.server, self._address_at(nodes[0], self.server))

    def _instance(self, primitive: Primitive, node: Node, options: Mapping[str, Any]) -> InstanceFacet:
        address = [self._address_at(node, self.server)] if self.server else []
        connect = partial(self.recipe.connect, f"w{os.getpid()}_{next(self._worker_numbers)}", *address)
        return InstanceFacet(self.recipe._replace(connect=connect), primitive, self._key_suffix, self._switches)

    def _address_at(self, node: Node, server: Server) -> Address:
        """Return the addresses of all nodes, with this one first."""
        if server.command:
            numeric = Address(server.address_with(self.port).replace("localhost:", "127.0.0.1:"))
            return numeric.at(node.ip, self.port)
        others = [other for other in self.nodes if other.name != node.name]
        return Addresses(",".join(f"{member.ip}:{self.port}" for member in (node, *others)))


def system_in(module: ModuleType, value: object) -> type | None:
    """Return the System of a module's variable, with the module's primitives that fit. None if it is no `Workers`."""
    if not isinstance(value, Workers):
        return None
    primitives = [*dict.fromkeys(found for found in vars(module).values() if isinstance(found, Primitive))]
    connect = value.connect.func if isinstance(value.connect, partial) else value.connect
    if isinstance(connect, type):
        primitives = [found for found in primitives if all(hasattr(connect, f) for f in found.operations)]
    if not primitives:
        what = f"{module.__name__} has no Primitive whose operations are methods of {name_of(value)}"
        raise UsageError(what, "define or import one in that module")
    return system_class(value, primitives, module.__name__)


def system_class(workers: Workers, primitives: Sequence[Primitive], module_name: str) -> type:
    """Return a System that counts as a class of the user's module. Raise UsageError for an argument that is wrong."""
    for name in _OF_OTHER_CHECKS:
        if getattr(workers, name):
            raise UsageError(f"`{name}` of Workers does not apply to a primitive", "leave it out")
    server = None if workers.server is None else Server.of(workers.server)
    bound = [*map(_bound_to_clients, primitives)]
    members: dict[str, Any] = {
        "__module__": module_name,
        "recipe": recipe_of(workers),
        "server": server,
        "primitives": bound,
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
        features={},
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
    if not isinstance(primitive, Primitive) or primitive.extends:
        raise UsageError("Workers can check only a Primitive without `extends`", "list all of its operations")
    bound = copy.copy(primitive)
    bound.traits = primitive.traits | {Trait.CLIENT_STATE}
    return bound
