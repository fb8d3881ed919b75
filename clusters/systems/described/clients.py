"""Implements [client] of a system's TOML file, with a built-in client, a client program, or HTTP requests."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from importlib import import_module
from typing import Any

from kingslayer.api.errors import UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import FacetFactory, Node
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.facet import Channel, DescribedFacet
from kingslayer.clusters.systems.described.features import SESSION
from kingslayer.clusters.systems.described.http_client import channel_class
from kingslayer.clusters.systems.described.operations import HttpOperation, operations_of
from kingslayer.clusters.systems.described.own import ChoicesChannel, OwnFacet, OwnTable
from kingslayer.clusters.systems.described.ports import Port
from kingslayer.clusters.systems.described.program import Command, ProgramChannel, ProgramPool
from kingslayer.clusters.systems.described.receipts import Receipts, RenewingChannel, refusing_methods
from kingslayer.clusters.systems.described.steps import require_program
from kingslayer.clusters.systems.described.tables import require_known
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.signatures import widened

NO_SERVERS = ("memory", "noop")
"""The built-in systems without a network protocol. A TOML file cannot reuse their clients with `speaks = "NAME"`."""


class DescribedClients:
    """Creates the clients of a TOML-defined system, one kind for each group of operations (facet), such as "lock".

    Some facets may use HTTP requests, and others a client program.

    Args:
        values: returns the values of the placeholders for a node.
        addresses: returns the IP address of each node, by name.

    Attributes:
        facets: the client factory of each facet.
        sources: by facet, the file and the key that describe it.
        spoken: the built-in system that `speaks` names, if any.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(
        self, description: Description, values: Callable[[Node], Values], addresses: Callable[[], Mapping[str, str]]
    ) -> None:
        self._description = description
        self._values = values
        self._addresses = addresses
        self._pool = ProgramPool()
        self._receipts: dict[str, Receipts] = {}
        self._operations: dict[str, Mapping[str, HttpOperation]] = {}
        self._program_words: list[str] = []
        self.facets: dict[str, FacetFactory] = {}
        self.sources: dict[str, str] = {}
        self.spoken: ServerSystem | None = None
        client = description.client
        if client.speaks is not None and (client.program is not None or description.requests):
            raise UsageError(
                f"{description.where('client')} has both `speaks`, which selects a built-in client, "
                "and a client of your own",
                "remove either `speaks`, or your `program` and HTTP requests",
            )

        if client.speaks is not None:
            self._use_built_in_clients(client.speaks)
        if client.program is not None:
            self._use_program(client.program)

        for name, raw in description.requests.items():
            where = description.where(f"client.{name}")
            if name in self.facets:
                raise UsageError(
                    f"{where}: the {name} operations are defined twice, by this table and by the client program",
                    f"remove this table, or remove {name} from `facets` in [client]",
                )
            operations = operations_of(
                name, raw, client, description.placeholders, where, description.info.features_of(name)
            )
            reads_receipts = any(operation.renews_receipt for operation in operations.values())
            if description.info.features_of(name).new_receipts and not reads_receipts:
                hint = 'give the renewal a `result`, as in result = { id = "header:ETag" }'
                raise UsageError(f"{where} has `new_receipts`, but no request reads a new receipt", hint)
            self.facets[name] = partial(self._new_http_client, name, operations)
            self.sources[name] = where
            self._operations[name] = operations

        for own in description.own:
            self.facets[own.primitive.name] = self._factory_of(own)

        if not (self.facets or description.only_elects):
            hint = (
                "set `speaks` to use a built-in client, set `program` to run your own, "
                "or add a table of HTTP requests such as [client.register]. "
                "If the servers only elect a leader, add [status] or `leader_lines` instead"
            )
            raise UsageError(f"{description.where('client')} describes no client", hint)

    def require_program(self, chosen: Values) -> None:
        """Check that the client program exists, if there is one and its name is the same for all nodes.

        `chosen` has the placeholder values that all nodes share: the version and the options.

        Raises:
            UsageError: the program is missing.
        """
        if self._program_words and templates.names_in(self._program_words[0]) <= chosen.keys():
            where = self._description.where("client", "program")
            require_program(templates.fill(self._program_words[0], chosen), self._description.folder, where)

    def program(self, facet: str, node: Node) -> ProgramChannel:
        """Return a Channel that sends calls for `node` to its own process of the user's client program."""
        description = self._description
        values = self._values(node)
        argv = templates.fill_words(self._program_words, values)
        env = {name: templates.fill(str(text), values) for name, text in description.client.env.items()}
        source = f"{description.file}: the client program {argv[0]}"
        # A reused process may keep its connection, and with it a lock that the checkers assume has ended.
        is_reusable = description.client.reuse and not description.may_need_connection(facet)
        command = Command(argv, env, description.folder, source, is_reusable)
        open_arguments = {"node": node.name, "ip": node.ip, "nodes": self._addresses()}
        return ProgramChannel(command, facet, open_arguments, self._pool)

    def _use_built_in_clients(self, speaks: str) -> None:
        """Take the client factories of the built-in system that `speaks` names, such as "etcd" or "etcd:3.5"."""
        client = self._description.client
        where = self._description.where("client", "speaks")
        name, _, version = speaks.partition(":")
        require_known(
            name,
            [system for system in SYSTEMS if system not in NO_SERVERS],
            f"{where}: {name!r} is not a built-in system",
        )
        module, _, attribute = SYSTEMS[name].partition(":")
        system_class = getattr(import_module(module), attribute)
        if client.port is not None:
            port = Port(client.port, self._description.where("client", "port"))

            def address(_: ServerSystem, node: Node) -> str:
                return f"{node.ip}:{port.of(self._values(node))}"

            # A built-in system has a fixed port. A subclass sends its clients to the port of the description.
            system_class = type(system_class.__name__, (system_class,), {"port": port.at(0), "address": address})

        try:
            spoken = system_class(version, {})
            self.spoken = spoken
        except UsageError as error:
            raise UsageError(f"{where}: {error.message}", error.hint) from None

        # A name such as "lock=recipe" is one of several implementations of the facet "lock".
        kinds = list(dict.fromkeys(facet.partition("=")[0] for facet in spoken.facets))
        for facet in client.facets:
            require_known(facet, kinds, f"{where}: {name} has no facet {facet!r}")

        # A built-in membership client depends on how its own system starts the nodes.
        wanted = client.facets or [kind for kind in kinds if kind != "membership"]
        self.facets = {facet: make for facet, make in spoken.facets.items() if facet.partition("=")[0] in wanted}
        self.sources = dict.fromkeys(self.facets, where)

    def _use_program(self, program: str | list[str]) -> None:
        """Validate the command of the client program, and register a client factory for each facet that it serves."""
        description = self._description
        where = self._description.where("client", "program")
        self._program_words = templates.words_of(program, where)
        templates.check_words(self._program_words, description.placeholders, where)
        templates.check(list(description.client.env.values()), description.placeholders, where)
        if description.only_elects:  # the program only reports the roles of the nodes
            return

        # A program that is the only client, and lists no facets, is taken to serve registers.
        default_facets = [] if description.requests or description.own else ["register"]
        user_primitives = [own.primitive.name for own in description.own]
        for name in description.client.facets or default_facets:
            if name in user_primitives:  # `_factory_of` makes their clients
                continue
            require_known(name, BUILT_IN, f"{description.where('client', 'facets')}: there is no facet {name!r}")
            self.facets[name] = partial(self._new_program_client, name)
            self.sources[name] = where

    def _factory_of(self, own: OwnTable) -> FacetFactory:
        """Return the client factory of a user's primitive. An extension uses the transport of its base facet."""
        description = self._description
        primitive = own.primitive
        where = description.where(f"client.{own.facet}")
        if primitive.extends and own.facet not in self.facets:
            what = f"{description.file}: {primitive.name} extends {own.facet}, which [client] lacks"
            raise UsageError(what, f"add [client.{own.facet}]")
        # An extension that adds no operations uses the client of its base facet unchanged.
        if not primitive.operations:
            return self.facets[own.facet]

        has_requests = own.requests or own.facet in self._operations
        if self._program_words and not has_requests:
            return partial(self._new_own_client, primitive, partial(self._program_channel, own.facet))
        if primitive.extends and own.facet not in self._operations:
            what = f"{where}: the operations of {primitive.name} need the same client as those of {own.facet}"
            raise UsageError(what, "describe all of them as requests, or leave all to a client program")

        inherited = self._operations.get(own.facet, {})
        # {session} is available only if the base facet has a request that opens a session.
        placeholders = [*description.placeholders, *inherited.keys() & {SESSION}]
        operations = {**inherited, **own.operations(description.client, placeholders, where)}
        operations |= {f: self._widened_operation(own, f) for f in widened(primitive)}
        self.sources[own.facet] = where
        return partial(self._new_own_client, primitive, partial(self._http_channel, own.facet, operations))

    def _widened_operation(self, own: OwnTable, f: str) -> HttpOperation:
        """Parse an extension's request for a built-in operation, whose placeholders include the added choices."""
        description = self._description
        where = description.where(f"client.{own.primitive.name}")
        if f not in own.requests:
            raise UsageError(f"{where} lacks {f}", f"copy it from [client.{own.facet}], and add the new arguments")
        table = {**description.requests[own.facet], f: own.requests[f]}
        known = [*description.placeholders, *own.primitive.operations[f].choices]
        features = description.info.features_of(own.facet)
        return operations_of(own.facet, table, description.client, known, where, features)[f]

    def _new_own_client(
        self, primitive: Primitive, connect: Callable[[Node], Channel], node: Node, options: Mapping[str, Any]
    ) -> Facet:
        """Return the client of a user's primitive. An extension shares one channel with its base facet's client."""
        channel = ChoicesChannel(connect(node))
        base = self._new_client(primitive.extends, channel, options) if primitive.extends else None
        return OwnFacet(primitive, channel, base)

    def _new_program_client(self, name: str, node: Node, options: Mapping[str, Any]) -> Facet:
        return self._new_client(name, self._program_channel(name, node), options)

    def _program_channel(self, name: str, node: Node) -> Channel:
        """Return a channel to the client program. If renewals issue new receipts, the channel tracks them."""
        channel: Channel = self.program(name, node)
        features = self._description.info.features_of(name)
        if features.new_receipts:
            receipts = self._receipts.setdefault(name, Receipts())
            channel = RenewingChannel(channel, receipts, refusing_methods(name, features))
        return channel

    def _new_http_client(
        self, name: str, operations: Mapping[str, HttpOperation], node: Node, options: Mapping[str, Any]
    ) -> Facet:
        return self._new_client(name, self._http_channel(name, operations, node), options)

    def _http_channel(self, name: str, operations: Mapping[str, HttpOperation], node: Node) -> Channel:
        """Return a channel that sends a facet's HTTP requests. If renewals issue new receipts, it tracks them."""
        channel: Channel = channel_class(name)(operations, self._values(node), self.sources[name])
        if any(operation.renews_receipt for operation in operations.values()):
            can_refuse = [method for method, operation in operations.items() if operation.can_refuse]
            channel = RenewingChannel(channel, self._receipts.setdefault(name, Receipts()), can_refuse)
        return channel

    def _new_client(self, name: str, channel: Channel, options: Mapping[str, Any]) -> Facet:
        """Return the client of a facet that sends its calls through `channel`."""
        features = self._description.info.features_of(name)
        on_grant = self._receipts[name].begin if name in self._receipts else None
        if name != "tasks":
            return DescribedFacet(name, channel, features, on_grant=on_grant)
        # A timeout that is fixed in the server takes precedence over the workload's option, whose default is 1 s.
        claim_timeout_s = features.allowed_ttl_s(float(options.get("timeout", 1)))
        return DescribedFacet(name, channel, features, claim_timeout_s, on_grant)
