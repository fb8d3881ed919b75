"""What a System states about itself, and the one function through which the harness reads it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields
from difflib import get_close_matches
from inspect import getattr_static
from random import Random
from typing import Any, Final

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.features import FULL, Features, full_names, is_full_name, with_short_names
from kingslayer.api.leader_lease import LeaderLease
from kingslayer.api.own_faults import OwnFault
from kingslayer.api.stated_work import StatedWork
from kingslayer.primitives.primitive import Primitive

FAILOVER_MAX_S: Final = 3600
_STEM_CHARS: Final = len("failover_")


@dataclass(frozen=True, kw_only=True)
class SystemInfo:
    """The facts that a System can state in its class attribute `info`. All are optional.

    Attributes:
        summary: one line for `kingslayer systems`.
        versions: those that it is tested with, the newest last.
        options: what `--option` may set: the allowed values by name. An empty tuple allows any value.
        small: option values that make rare code paths, such as snapshots, frequent. Scenarios and hunts use them.
            An option may have several values, of which each cluster draws one.
        failover_s: the longest time until another node replaces a silent leader. Hunts make many faults last longer.
        nodes_min: its smallest cluster. A run with fewer nodes is refused.
        needs_peers: whether a server might fail to start without peers. Hunts then choose at least three nodes.
        has_cas: False if its registers have no compare-and-set. The workloads that need one are left out.
        cas_creates: False if its compare-and-set cannot create a key. The same workloads are left out.
        features: by facet, the optional parts that it has. A facet without an entry has its whole protocol.
        survives: the families of faults under which it keeps its promises. Hunts choose no others. Empty means all.
        without: the promises that it withdraws by their full names, such as "lock.tokens under power".
        extends: its own primitives, their files, and workloads as module:Class. Files are relative to its class's.
        detects_damage: whether a server notices damage to its log, and then neither serves nor votes. Only then does
            the suite damage it.
        digest_lines: regular expressions for log lines with an index, the group `at`, and a checksum of the data at
            that index, the group `digest`.
        available: whether a healthy, connected majority must serve while the other nodes are dead or cut off.
        exclusive_s: promises that no two nodes report the role of leader for longer than this many seconds at once.
        open_session_s: promises that the database session of a vanished replica blocks others for at most this long.
        silent_session_s: promises that a replica gives up on a database session that is silent for this long.
        outlives_full_disk: promises that a server neither ends nor panics because its disk is full.
        no_errors: promises that no request gets an error, such as status 500, before the first fault.
        stateless: whether the nodes keep all their state in a shared service. The suite then spares their disks.
        sparse_digests: whether nodes keep digests of few states only. A run may then be valid without comparing any.
        addresses_change: whether nodes may return under other addresses. Only then do the suite and `--nemesis all`
            have the faults `dns` and `move`.
        not_in_all: the families that `--nemesis all` leaves out, each with the reason.
        bugs: the values of the option `bug`, each with a line that describes the deliberate bug.
        bug_facets: for each of these bugs, the facets through which it can show. By default all can.
        log_excuses: regular expressions for harmless log lines that look like alarms. A server that exits with such a
            line does not count as crashed.
        leader_lines: regular expressions for the log line of a new leader. Without a status, they aim faults.
        work_lines: regular expressions for the log lines of work that only the leader may do.
        work: what else is known about that work.
        fencing: promises that a replaced leader logs no such work, even if it was paused just before its write.
        stops_by_design: whether a server may exit or abort by itself when it notices trouble; or the exit codes with
            which it may.
        children_may_crash: the names of the server's child processes that may die of a signal such as SIGSEGV. `*`
            stands for any text.
        clients_ask_all: whether each client sends its requests to all nodes.
        has_programs: False if its servers are objects in the harness, for the backend `simulated`.
        is_described: whether the class was made from a user's kingslayer.toml.
        keeps_removals: whether a majority confirms the removal of a member, and only a request adds it again.
        own_faults: functions that `kingslayer.fault` decorates. `--nemesis all` and the suite include them.
        lease: the table [lease] of a description, which makes the system an orchestrator.
    """

    summary: str = ""
    versions: Sequence[str] = ()
    options: Mapping[str, Sequence[str]] = field(default_factory=dict)
    small: Mapping[str, str | Sequence[str]] = field(default_factory=dict)
    failover_s: float = 0.0
    nodes_min: int = 1
    needs_peers: bool = False
    has_cas: bool = True
    cas_creates: bool = True
    survives: Sequence[str] = ()
    detects_damage: bool = False
    not_in_all: Mapping[str, str] = field(default_factory=dict)
    bugs: Mapping[str, str] = field(default_factory=dict)
    bug_facets: Mapping[str, Sequence[str]] = field(default_factory=dict)
    log_excuses: Sequence[str] = ()
    stops_by_design: bool | Sequence[int] = False
    clients_ask_all: bool = False
    has_programs: bool = True
    is_described: bool = False
    sparse_digests: bool = False
    leader_lines: Sequence[str] = ()
    features: Mapping[str, Features] = field(default_factory=dict)
    digest_lines: Sequence[str] = ()
    available: bool = False
    exclusive_s: float | None = None
    open_session_s: float | None = None
    stateless: bool = False
    silent_session_s: float | None = None
    without: Sequence[str] = ()
    extends: str | Sequence[str | Primitive] = ()
    outlives_full_disk: bool = False
    no_errors: bool = False
    work_lines: Sequence[str] = ()
    fencing: bool = False
    keeps_removals: bool = False
    own_faults: Sequence[OwnFault] = ()
    lease: LeaderLease | None = None
    children_may_crash: Sequence[str] = ()
    work: StatedWork = StatedWork()  # noqa: RUF009 - it is frozen
    addresses_change: bool = False

    def drawn_small(self, seed: int) -> dict[str, str]:
        """Return one of the `small` values for each option. The draw for one option depends on no other option."""
        drawn: dict[str, Any] = {}
        for name, values in self.small.items():
            random = Random(f"small-{name}-{seed}")  # noqa: S311 - reproducible, not secret
            drawn[name] = random.choice(values) if isinstance(values, list | tuple) else values
        return drawn

    def withdrawn(self) -> tuple[str, ...]:
        """Return the entries of `without` and those of the facets, each with the full name of its promise."""
        entries = [self.without] if isinstance(self.without, str) else [*self.without]
        for facet in self.features:
            declared = self._declared(facet)
            entries += filter(is_full_name, declared.without)
            # A lock that merely has not added this promise lacks it in the same way, and has withdrawn nothing.
            entries += (name for name in full_names(facet, declared) if name != "lock.final_expiry")
        return tuple(dict.fromkeys(entries))

    def digest_patterns(self) -> list[re.Pattern[str]]:
        """Return `digest_lines`, compiled.

        Raises:
            ContractError: one is wrong.
        """
        with suppress(re.error, TypeError):
            patterns = [re.compile(line) for line in self.digest_lines]
            if all(pattern.groupindex.keys() >= {"at", "digest"} for pattern in patterns):
                return patterns
        hint = r"write a list such as ['applied (?P<at>\d+) hash (?P<digest>\w+)']"
        raise ContractError(
            "each pattern for logged digests must be a regular expression with the groups `at` and `digest`", hint
        )

    def features_of(self, facet: str) -> Features:
        """Return the features of a facet, such as "lock" or "lock=recipe".

        Raises:
            ContractError: those of any facet are wrong.
        """
        return with_short_names(facet, self._declared(facet), self.withdrawn())

    def _declared(self, facet: str) -> Features:
        """Validate the features of all facets, and return those of `facet` as the System states them."""
        for name, features in self.features.items():
            without_variety = name.partition("=")[0]
            if (
                mistake := features.mistake(without_variety)
                if isinstance(features, Features)
                else "is not a kingslayer.Features"
            ):
                raise ContractError(f"the System's features[{name!r}] {mistake}", "see `kingslayer docs features`")
        return self.features.get(facet, FULL)

    def check(self) -> None:
        """Raise ContractError if a value that hunts use is wrong."""
        if not isinstance(self.failover_s, int | float) or not 0 <= self.failover_s <= FAILOVER_MAX_S:
            raise ContractError(
                f"the System's `failover_s` is {self.failover_s!r}, which is not a valid failover time",
                f"give a number of seconds from 0 to {FAILOVER_MAX_S}",
            )
        if not isinstance(self.survives, list | tuple | set | frozenset):
            raise ContractError(
                f"the System's `survives` is {self.survives!r}, but must be a list, a tuple or a set",
                'list the faults that the system should survive, such as ("kill", "pause")',
            )


_FIELDS: Final = tuple(field.name for field in fields(SystemInfo))
_DISTINCTIVE_FIELDS: Final = tuple(name for name in _FIELDS if "_" in name or name == "survives")
"""An attribute with such a name hardly means anything else, whereas many objects have `options` or `features`."""


def info_of(system: object) -> SystemInfo:
    """Return what a System, or its class, states about itself."""
    info = getattr(system, "info", None)
    return info if isinstance(info, SystemInfo) else SystemInfo()


def require_facts_in_info(system: object) -> None:
    """Raise UsageError if a System, or its class, states facts as attributes of its own, where nothing reads them."""
    info = info_of(system)
    system_class = system if isinstance(system, type) else type(system)
    of_class = (name for name in _FIELDS if hasattr(system_class, name) and name not in ("lease", "work"))
    values = {name: getattr(system, name, getattr(info, name)) for name in (*of_class, *_DISTINCTIVE_FIELDS)}
    names = [name for name, value in values.items() if value != getattr(info, name) and not _is_code(value)]
    if not names:
        return

    # A new SystemInfo would drop the facts and the promises that the class has in its present one.
    arguments = ", ".join(f"{name}=…" for name in names)
    owner = next((base for base in system_class.__mro__ if isinstance(vars(base).get("info"), SystemInfo)), None)
    if owner is None:
        step = f"write `info = SystemInfo({arguments})` in the class"
    elif owner is system_class:
        step = f"add `{arguments}` to its SystemInfo"
    else:
        step = f"write `info = dataclasses.replace({owner.__name__}.info, {arguments})` in the class"
    raise UsageError(
        f"the facts of a System belong in its `info`, but {system_class.__name__} has attributes: {', '.join(names)}",
        f"{step}, and remove those attributes. Rename one that means something else",
    )


def _is_code(value: object) -> bool:
    """Return whether an attribute is a method, or a property whose value only an instance has."""
    return callable(value) or isinstance(value, property)


def misspellings(system: object) -> dict[str, str]:
    """Return the attributes of a system that look like a field of SystemInfo, each with that field.

    The attribute `info` is included if it is a dict with a key that looks like a field. Any other `info` is ignored.
    """
    names = (name for name in dir(system) if name not in _FIELDS and not callable(getattr_static(system, name, None)))
    field_by_typo = {
        name: similar[0]
        for name in names
        if not name.startswith("_")
        and (
            similar := get_close_matches(name.lower(), _DISTINCTIVE_FIELDS, 1, 0.8)
            or [word for word in _DISTINCTIVE_FIELDS if name.lower().startswith(word[:_STEM_CHARS])]
        )
    }

    info = getattr_static(system, "info", None)
    for key in info if isinstance(info, Mapping) else ():
        if similar := get_close_matches(str(key).lower(), _FIELDS, 1, 0.8):
            return field_by_typo | {"info": similar[0]}
    return field_by_typo
