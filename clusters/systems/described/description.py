"""Reads the TOML file that says how to start a system and talk to it; see docs/reference/description.md."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.features import Features
from kingslayer.api.leader_lease import LeaderLease
from kingslayer.api.protocols import Node
from kingslayer.api.stated_work import StatedWork
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.features import (
    leaves_expiry_open,
    stated_features,
    take_features,
    with_lazy_expiry,
)
from kingslayer.clusters.systems.described.keys import (
    ClientTable,
    DescriptionFile,
    LeaseTable,
    ServerTable,
    ServiceTable,
)
from kingslayer.clusters.systems.described.own import OwnTable, take_own_tables
from kingslayer.clusters.systems.described.tables import PAGE, require_known, table
from kingslayer.options.settings_files import read_toml
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.loading import faults_in_files, primitives_of
from kingslayer.text.secrets import CHARS_MIN, keep_secret

OF_ONE_NODE: Final = ("name", "ip", "index", "index0", "folder")
OF_THE_CLUSTER: Final = ("peers", "others", "first", "count", "here")
OF_A_MEMBER: Final = ("member.name", "member.ip", "member.index", "member.index0", "member.peer")
LEADERSHIP: Final = "leadership"
"""The facet of servers that only elect a leader. A client program needs no methods for it."""
MEMBER_ID: Final = "member.id"
_RESERVED: Final = (*OF_ONE_NODE, *OF_THE_CLUSTER, "version", "seed", "client")
_OF_CLIENTS: Final = ("access", "freeze", "cut", "reset", "silence", "lose-request", "lose-answer", "delay-answer")
"""The faults that hit only clients and their connections."""

KEY_PLACES: Final = {
    **dict.fromkeys(Features.__struct_fields__, "to the table of its operations, such as [client.lock]"),
    **dict.fromkeys(ServerTable.__struct_fields__, "to [server]"),
    **dict.fromkeys(("job_s", "record"), "to [lease]"),
    **dict.fromkeys(DescriptionFile.__struct_fields__, "to the top of the file, above the first table"),
}
"""Where a misplaced key must go."""


@dataclass(frozen=True)
class Description:
    """The parsed TOML file that says how to start a system and talk to it.

    Attributes:
        file: the file's path as the user typed it, for messages.
        folder: the absolute path of the file's folder, against which its relative paths are resolved.
        defaults: the value of each option that `--option` does not set.
        info: the system's declared properties, including the allowed values of each option.
        requests: the table of HTTP requests for each client interface, such as "lock".
        status, members, digest, upgrade: the raw optional tables, or None.
        actions, faults: the raw entries of these tables, by name.
        files: the globs of the files that the fault `damage` may corrupt, by kind of file.
        renamed: the table and key names to show in errors, if `server` was built from a [services.NAME] table.
        secrets: the environment variable of each secret placeholder.
        own: the primitives that `extends` adds, with their requests.
        used_placeholders: the names of the placeholders that occur anywhere in the file.
        leaves_expiry_open: its lock neither promises nor withdraws `final_expiry`, which then counts as withdrawn.
        stated: by facet, the keys of `Features` as the user wrote them.
        record: the raw step that prints the store's record, from [lease]; or None.
    """

    file: str
    folder: Path
    name: str
    version: str
    defaults: Mapping[str, str]
    info: SystemInfo
    server: ServerTable
    client: ClientTable
    requests: Mapping[str, Any]
    status: Any
    members: Any
    digest: Any
    actions: Mapping[str, Any]
    upgrade: Any
    files: Mapping[str, Sequence[str]]
    services: Mapping[str, ServiceTable] = field(default_factory=dict)
    renamed: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, str] = field(default_factory=dict)
    own: Sequence[OwnTable] = ()
    used_placeholders: frozenset[str] = frozenset()
    leaves_expiry_open: bool = False
    faults: Mapping[str, Any] = field(default_factory=dict)
    stated: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    record: Any = None

    @property
    def options(self) -> Mapping[str, Sequence[str]]:
        """The values that each option may have; () allows any."""
        return self.info.options

    @property
    def placeholders(self) -> Sequence[str]:
        """The names of the template placeholders, such as {ip}, that any string in the TOML file may use."""
        addresses = (word for name, service in self.services.items() for word in service.placeholders(name))
        return (*OF_ONE_NODE, *OF_THE_CLUSTER, "version", *self.options, *addresses, *self.secrets)

    def read_secrets(self) -> dict[str, str]:
        """Return the value of each secret placeholder, and mask these values from now on.

        Raises:
            UsageError: a variable is missing, or too short to be masked.
        """
        values = {name: os.environ.get(variable, "").strip() for name, variable in self.secrets.items()}
        for name, value in values.items():
            what = f"{self.where('secrets', name)}: the environment variable {self.secrets[name]}"
            if not value:
                raise UsageError(f"{what} is not set", "set it where the run executes")
            if len(value) < CHARS_MIN:
                hint = "use a longer value, which can be masked safely; or make it one of the [options]"
                raise UsageError(f"{what} has fewer than {CHARS_MIN} characters", hint)
            keep_secret(value)
        return values

    def may_need_connection(self, facet: str) -> bool:
        """Return whether a hold of this facet may end when its client disconnects.

        The checkers then assume that a closed client has disconnected, and only the kill of a program ensures that.
        """
        features = self.info.features_of(facet)
        has_holds = facet in ("lock", "election", "tasks", "queue")
        # If the description does not say how holds end, each run probes that, and may find that a disconnect does.
        is_probed = has_holds and facet in self.info.features and not features.ends
        return features.needs_connection or is_probed

    @property
    def only_elects(self) -> bool:
        """Whether the servers have no clients, and only tell which of them leads."""
        has_client_program = self.client.program and self.client.facets != [LEADERSHIP]
        has_client = self.requests or self.client.speaks or has_client_program
        if has_client or self.own:
            return False
        return self.status is not None or bool(self.server.leader_lines or self.server.work_lines)

    def where(self, section: str, key: str = "") -> str:
        """Return a prefix for error messages, such as "my.toml: [server] start"."""
        return f"{self.file}: [{self.renamed.get(section, section)}] {self.renamed.get(key, key)}".rstrip()

    def values(
        self, node: Node, nodes: Sequence[Node], chosen: Mapping[str, str], known: Collection[str] | None = None
    ) -> dict[str, Any]:
        """Return the values of template placeholders, such as {ip} and {peers}, for one node.

        Args:
            node: one of the nodes, or a proxy with its name. The machine of a service counts as a first node.
            chosen: the version and the options of the run.
            known: the names of the nodes that are its peers; by default all.
        """
        names = [peer.name for peer in nodes]

        def own_values(machine: Node) -> dict[str, Any]:
            position = names.index(machine.name) if machine.name in names else 0
            return {
                **chosen,
                "name": machine.name,
                "ip": machine.ip,
                "index": position + 1,
                "index0": position,
                "folder": machine.folder,
            }

        members = [peer for peer in nodes if known is None or peer.name in known]
        peers = {peer.name: templates.fill(self.server.peer, own_values(peer)) for peer in members}
        words = {peer.name: templates.fill_words(self.server.peer.split(), own_values(peer)) for peer in members}
        return own_values(node) | {
            # {peers:words} becomes several arguments of a command, whereas {peers} is one.
            "peers:words": [word for peer_words in words.values() for word in peer_words],
            "others:words": [word for name, peer_words in words.items() if name != node.name for word in peer_words],
            "peers": self.server.separator.join(peers.values()),
            "others": self.server.separator.join(peer for name, peer in peers.items() if name != node.name),
            "first": members[0].ip,
            "count": len(members),
            "here": str(self.folder),
        }

    def member_values(self, own: Mapping[str, Any]) -> dict[str, Any]:
        """Return the values of {member.ip} and the other {member.*} placeholders, from that node's own values."""
        with_peer = {**own, "peer": templates.fill(self.server.peer, own)}
        return {name: with_peer[name.removeprefix("member.")] for name in OF_A_MEMBER}


def read_description(file: str) -> Description:
    """Read and validate the TOML file that defines a system.

    Raises:
        UsageError: it cannot be read, is not TOML, or has a wrong key.
    """
    content = read_toml(Path(file), dict[str, Any], "`kingslayer docs describe` shows such a file")
    if "workers" in content:
        raise UsageError(
            f"{file} describes the workers of a library, not a system", "test them with `kingslayer run` or pytest"
        )

    document = table(content, DescriptionFile, file)
    used_placeholders = frozenset(templates.names_in(content))  # the steps below take the content apart
    raw_client = {} if document.client is None else document.client
    primitives = primitives_of(document.extends or (), lambda: Path(file).parent, f"{file}: extends")
    own_tables = take_own_tables(raw_client, primitives)
    requests = _take_requests(raw_client, file)
    defaults = _option_defaults(document, file)
    _check_globs(document, file)

    path = Path(file).absolute()
    server = table(document.server, ServerTable, f"{file}: [server]")
    client = table(raw_client, ClientTable, f"{file}: [client]")
    lease = None if document.lease is None else table(document.lease, LeaseTable, f"{file}: [lease]")
    digest_lines = _take_digest_lines(document, file)
    program_facets = [facet for facet in client.facets if client.program and facet != LEADERSHIP]
    stated = stated_features(requests)
    features = take_features(requests, program_facets, file)
    is_expiry_open = "lock" in features and leaves_expiry_open(features["lock"], document.without)
    if "lock" in features:
        features["lock"] = with_lazy_expiry(features["lock"])

    description = Description(
        file=file,
        folder=path.parent.resolve(),
        name=document.name or default_name(file),
        version=document.version,
        defaults=defaults,
        info=replace(
            _info(document, server, client, requests.get("register")),
            features=features,
            digest_lines=digest_lines,
            extends=primitives,
            own_faults=faults_in_files(document.extends or (), Path(file).parent),
            lease=_stated_lease(lease) if lease else None,
        ),
        server=server,
        client=client,
        requests=requests,
        status=document.status,
        members=document.members,
        digest=document.digest,
        actions=document.actions,
        faults=document.faults,
        upgrade=document.upgrade,
        files=dict(document.files.items()),
        services=_services(document, file),
        secrets=_secrets(document, file),
        own=own_tables,
        used_placeholders=used_placeholders,
        leaves_expiry_open=is_expiry_open,
        stated=stated,
        record=lease.record if lease else None,
    )
    templates.check(
        description.server.peer, (*OF_ONE_NODE, "version", *description.options), description.where("server", "peer")
    )
    _check_patterns(description.server.log_patterns.values(), description.where("server", "log_patterns"))
    _check_patterns(description.server.log_excuses, description.where("server", "log_excuses"))
    for key in ("leader_lines", "follower_lines", "work_lines"):
        _check_patterns(getattr(description.server, key), description.where("server", key))
    _check_roles(description)
    _check_stateless(description)
    _check_lease(description)
    return _without_client_faults(description) if description.only_elects else description


def _take_requests(client_table: Any, file: str) -> dict[str, Any]:
    """Remove the tables of HTTP requests, such as [client.lock], from the raw [client], and return them by name."""
    if not isinstance(client_table, dict):  # its conversion to a ClientTable reports this
        return {}
    known = (*ClientTable.__struct_fields__, *BUILT_IN)
    for key in client_table:
        require_known(key, known, f"{file}: [client] has an unknown key {key!r}")
    return {name: client_table.pop(name) for name in BUILT_IN if name in client_table}


def _option_defaults(document: DescriptionFile, file: str) -> dict[str, str]:
    """Validate [options], and return the default of each option: its only value, or the first of its list."""
    defaults = {}
    for name, setting in document.options.items():
        values = setting if isinstance(setting, list) else [setting]
        can_be_placeholder = re.fullmatch(r"[A-Za-z_][\w-]*", name) and name not in _RESERVED
        if not (values and can_be_placeholder):
            hint = (
                "give the option at least one value, and a name that starts with a letter and has only letters, "
                f"digits, underscores and hyphens. These names are reserved: {', '.join(_RESERVED)}"
            )
            raise UsageError(f"{file}: [options] has an invalid option {name!r}", hint)
        defaults[name] = str(values[0])
    return defaults


def _check_globs(document: DescriptionFile, file: str) -> None:
    """Raise UsageError if a glob of [files] could let the fault `damage` corrupt a file outside a node's folder."""
    for globs in document.files.values():
        for glob in globs:
            leaves_folder = glob.startswith(("/", "{")) or ".." in glob.split("/")
            if not glob or leaves_folder:
                raise UsageError(
                    f"{file}: [files] has an invalid glob {glob!r}",
                    'give a glob that is relative to the folder of the node and stays inside it, such as "wal/*.log"',
                )


def _check_roles(description: Description) -> None:
    """Check the keys that depend on knowing each node's role. For servers that only elect, a role replaces `ready`."""
    server = description.server
    has_roles = description.status is not None or (description.only_elects and description.server.follower_lines)
    if server.ready is None and not description.only_elects:
        raise UsageError(f"{description.where('server')} lacks required keys: ready", f"add them: see {PAGE}")

    reads_roles_from_logs = description.only_elects and server.leader_lines and description.status is None
    if server.follower_lines and not reads_roles_from_logs:
        what = (
            f"{description.where('server', 'follower_lines')} needs `leader_lines`, and neither [status] nor [client]"
        )
        raise UsageError(what, "remove it; it is for servers that only elect a leader, and tell it only in their logs")

    if description.info.fencing and not server.work_lines:
        hint = "add `work_lines` to [server]; the promises to clients need no such key"
        raise UsageError(f"{description.file}: fencing needs to know when a node does the leader's work", hint)

    if description.info.work != StatedWork() and not server.work_lines:
        what = f"{description.where('server')}: `batch`, `retries`, `buffered` and `shared_jobs` need `work_lines`"
        raise UsageError(what, "add that key, or remove them")

    if description.info.exclusive_s is not None and not has_roles:
        hint = "add [status]; or, without [client], add `leader_lines` and `follower_lines` to [server]"
        raise UsageError(f"{description.file}: exclusive_s needs to know when a node stops leading", hint)


def _check_stateless(description: Description) -> None:
    """Raise UsageError if other keys contradict `stateless`."""
    if not description.info.stateless:
        return
    if not description.services and description.server.compose is None:
        raise UsageError(
            f"{description.file}: stateless nodes need a shared service for their state",
            "add a table such as [services.db], or remove `stateless`",
        )
    for fault in ("power", "disk"):
        if fault in description.info.survives:
            raise UsageError(
                f'{description.file}: stateless nodes get no disk faults, but `survives` lists "{fault}"',
                "remove one of the two",
            )


def _stated_lease(lease: LeaseTable) -> LeaderLease:
    return LeaderLease(key=lease.key, ttl_s=lease.ttl_s, job_s=lease.job_s, has_record=lease.record is not None)


def _check_lease(description: Description) -> None:
    """Raise UsageError if [lease] lacks the keys that it depends on."""
    lease = description.info.lease
    if lease is None:
        return
    if not description.services and description.server.compose is None:
        hint = "add a table such as [services.db], or remove [lease]"
        raise UsageError(f"{description.where('lease')} needs the store that keeps the lease", hint)
    if templates.names_in(lease.key) or not lease.key.strip():
        hint = "write the key or the table as the store gets it. A whole word will do, such as leader in app:leader"
        raise UsageError(f"{description.where('lease', 'key')} must be a word without placeholders", hint)
    if lease.has_record and not description.info.fencing:
        hint = "add `fencing = true` above the first table, or remove `record`"
        raise UsageError(f"{description.where('lease', 'record')} only serves to test fencing", hint)


def _without_client_faults(description: Description) -> Description:
    """Exclude the faults that hit only clients from `--nemesis all`, for a system that has no clients."""
    # Each value is the reason that the user sees. A reason from the description takes precedence.
    skipped = dict.fromkeys(_OF_CLIENTS, "the server has no clients")
    if description.server.work_lines and "clock" not in description.info.survives:
        skipped["clock"] = "a scheduler may rightly wait for the time of day; list it in `survives` if yours does not"
    skipped |= description.info.not_in_all
    return replace(description, info=replace(description.info, not_in_all=skipped))


def _services(document: DescriptionFile, file: str) -> dict[str, ServiceTable]:
    """Parse the [services.NAME] tables. Each name becomes a placeholder and a machine, so it must be free."""
    taken = (*_RESERVED, *document.options)
    for name in document.services:
        if not re.fullmatch(r"(?!n\d+\Z)[A-Za-z][\w-]{0,39}", name, re.ASCII) or name in taken:
            hint = f"choose a word such as db. These names are taken: n1, n2, …, {', '.join(taken)}"
            raise UsageError(f"{file}: [services] has an invalid name {name!r}", hint)

    services = {name: table(raw, ServiceTable, f"{file}: [services.{name}]") for name, raw in document.services.items()}
    names = {*taken, *document.secrets, *services}
    for name, service in services.items():
        for member in service.members(name) if service.nodes > 1 else ():
            if member in names or re.fullmatch(r"n\d+", member):
                what = f"{file}: [services.{name}] nodes: its member would be named {member}, but that name is taken"
                raise UsageError(what, "rename the service")
            names.add(member)
        if service.has_several_addresses and templates.has_port(name, [document.server, document.services]):
            what = f"{file}: a port follows {{{name}}}, which stands for {service.nodes} addresses"
            raise UsageError(
                what, f"write {{{name}.endpoints}} for all members with their ports, or {{{name}1}} for one"
            )
    return services


def _secrets(document: DescriptionFile, file: str) -> dict[str, str]:
    """Validate [secrets]. No error quotes a variable's name, because the user may have put the value there."""
    taken = (*_RESERVED, *document.options, *document.services)
    for name, variable in document.secrets.items():
        if not re.fullmatch(r"[A-Za-z_][\w-]*", name) or name in taken:
            hint = f"choose a word such as api_token. These names are taken: {', '.join(taken)}"
            raise UsageError(f"{file}: [secrets] has an invalid name {name!r}", hint)
        if not re.fullmatch(r"[A-Z_][A-Z0-9_]*", variable):
            hint = f'write its name in capitals, as in {name} = "API_TOKEN"'
            raise UsageError(f"{file}: [secrets] {name} must name an environment variable", hint)
    return document.secrets


def default_name(file: str) -> str:
    """Return the default system name: the file's stem, or the folder's name for kingslayer.toml."""
    path = Path(file).absolute()
    return (path.parent.resolve().name if path.stem == "kingslayer" else path.stem) or "server"


def _info(document: DescriptionFile, server: ServerTable, client: ClientTable, register: Any) -> SystemInfo:
    """Collect the properties that a TOML file declares about its system. `register` is [client.register], or None."""
    has_register_requests = isinstance(register, dict)
    used_placeholders = templates.names_in([server.start, server.first, server.setup, server.env, server.config])
    return SystemInfo(
        options={
            name: tuple(map(str, value)) if isinstance(value, list) else () for name, value in document.options.items()
        },
        small={
            name: tuple(map(str, value)) if isinstance(value, list) else str(value)
            for name, value in document.small.items()
        },
        failover_s=document.failover_s,
        exclusive_s=document.exclusive_s,
        open_session_s=document.open_session_s,
        silent_session_s=document.silent_session_s,
        nodes_min=document.nodes_min or 1,
        # On a single node {others} is empty, and the server may not start. A declared `nodes_min` settles that.
        needs_peers=document.nodes_min is None and "others" in used_placeholders,
        has_cas=client.cas and (not has_register_requests or "cas" in register),
        cas_creates=not (has_register_requests and register.get("create") is False),
        survives=tuple(document.survives),
        without=tuple(document.without),
        detects_damage=document.detects_damage,
        outlives_full_disk=document.outlives_full_disk,
        no_errors=document.no_errors,
        available=document.available,
        addresses_change=document.addresses_change,
        stateless=document.stateless,
        not_in_all=document.not_in_all,
        log_excuses=server.log_excuses,
        leader_lines=server.leader_lines,
        work_lines=server.work_lines,
        work=StatedWork(
            batch=server.batch, retries=server.retries, buffered=server.buffered, shared_jobs=server.shared_jobs
        ),
        fencing=document.fencing,
        stops_by_design=server.stops_by_design,
        children_may_crash=server.children_may_crash,
        is_described=True,
        # Without these steps a server joins by itself, and a removed one may do so before it has ended.
        keeps_removals=isinstance(document.members, dict) and bool(document.members.keys() & {"announce", "add"}),
    )


def _take_digest_lines(document: DescriptionFile, file: str) -> Sequence[str]:
    """Remove and return `lines` of [digest]: the regular expressions that find data checksums in server logs.

    The table is dropped if that leaves it empty, because its other keys mean that nodes can be asked for a checksum.
    """
    if not (isinstance(document.digest, dict) and "lines" in document.digest):
        return ()
    lines = document.digest.pop("lines")
    document.digest = document.digest or None
    info = SystemInfo(digest_lines=[lines] if isinstance(lines, str) else lines)
    try:
        info.digest_patterns()
    except ContractError as error:
        raise UsageError(f"{file}: [digest] lines: {error.message}", error.hint) from None
    return info.digest_lines


def _check_patterns(patterns: Iterable[str], where: str) -> None:
    """Raise UsageError if a pattern for log lines is not a regular expression, or matches an empty line."""
    for pattern in patterns:
        try:
            matches_empty_line = re.search(pattern, "")
        except (re.error, RecursionError, OverflowError) as error:
            hint = "correct it; in single quotes, TOML keeps a backslash as it is"
            raise UsageError(f"{where}: {pattern!r} is not a valid regular expression: {error}", hint) from None
        if matches_empty_line:
            raise UsageError(
                f"{where}: the pattern {pattern!r} matches even an empty log line",
                "use a pattern that requires some text",
            )
