"""Finds settings in a system's TOML file that have no effect, given the file's other settings."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from kingslayer.clusters.systems.described.description import KEY_PLACES, Description
from kingslayer.clusters.systems.described.operations import NEVER_REFUSED
from kingslayer.text.work_lines import GROUPS

_ORDINARY_NAMES: Final = ("name", "version", "server", "client", "status", "members", "peer", "join", "config", "env")
"""These keys of a description may well be variables or files of a server, too."""


def idle_keys(description: Description) -> Iterator[str]:
    """Yield a warning for each key that has no effect. A stored description with such a key must still open."""
    client = description.client
    server = description.server
    status = description.status

    def no_effect(section: str, key: str, why: str) -> str:
        return f"{description.where(section, key)} has no effect, because {why}"

    if client.program is None and client.env:
        yield no_effect("client", "env", "there is no `program`")
    if client.program is None and client.reuse:
        yield no_effect("client", "reuse", "there is no `program`")

    for facet in client.facets:
        if client.reuse and description.may_need_connection(facet):
            why = f'a hold may end with its connection; if it does not, add ends = "ttl" to [client.{facet}]'
            yield no_effect("client", f"reuse for {facet}", why)
    if client.program is None and client.speaks is None and client.facets:
        yield no_effect("client", "facets", "there is neither `program` nor `speaks`")

    has_requests = description.requests or any(table.requests for table in description.own)
    for key in ("not_leader", "redirect", "fail"):
        if not has_requests and getattr(client, key) is not None:
            yield no_effect("client", key, "no operation is described as an HTTP request")
    if not client.cas and "cas" in description.requests.get("register", ()):
        yield no_effect("client.register", "cas", "[client] has cas = false")

    for facet, requests in description.requests.items():
        for name in NEVER_REFUSED:
            if isinstance(requests.get(name), dict) and "result" in requests[name]:
                yield no_effect(f"client.{facet}", f"{name} result", "this operation returns nothing")
    if server.join is not None and description.members is None:
        yield no_effect("server", "join", "there is no table [members]")

    if description.info.detects_damage and not (description.files and description.members):
        yield f"{description.file}: detects_damage has no effect without the tables [files] and [members]"
    # A line that names another node as the leader also shows that this one has stepped down.
    names_leaders = any("(?P<leader>" in pattern for pattern in server.leader_lines)
    shows_steps_down = server.follower_lines or server.work_lines or names_leaders
    if description.only_elects and status is None and not shows_steps_down:
        yield (
            f"{description.where('server', 'leader_lines')} does not show that a leader steps down, so a run can miss "
            "a cluster that has no leader; add `follower_lines`"
        )

    if isinstance(status, dict) and not status.get("request"):
        for key in sorted(status.keys() - {"id", "roles", "atomic", "request"}):
            yield no_effect("status", key, "there is no `request`, so the client program answers")

    yield from _idle_groups(description)
    yield from _misplaced_keys(description)
    if description.leaves_expiry_open:
        yield (
            f"{description.where('client.lock')} does not say whether an expired lock can be extended, so the suite "
            'does not test lock.final_expiry; add promises = ["final_expiry"], or without = ["final_expiry"]'
        )


def _idle_groups(description: Description) -> Iterator[str]:
    """Look for a misspelt group of `work_lines`. Without its `job`, a job that starts twice would pass."""
    for pattern in description.server.work_lines:
        for name in re.compile(pattern).groupindex:
            is_referred_to = f"(?P={name})" in pattern
            if name not in GROUPS and not is_referred_to:
                where = description.where("server", "work_lines")
                yield f"{where} has a group `{name}`, which has no effect; kingslayer reads only `job` and `shard`"


def _misplaced_keys(description: Description) -> Iterator[str]:
    """Look into the tables that take any key. In TOML, an appended line belongs to the table above it."""
    for name in description.options:
        if name not in description.used_placeholders:
            advice = f"move it {KEY_PLACES[name]}" if name in KEY_PLACES else "use it, or remove it"
            yield f"{description.where('options', name)} has no effect, because nothing uses {{{name}}}; {advice}"

    tables: dict[str, Iterable[str]] = {
        "small": description.info.small,
        "server.env": description.server.env,
        "server.config": description.server.config,
        "server.log_patterns": description.server.log_patterns,
        "client.env": description.client.env,
        "client.headers": description.client.headers,
    }
    for name, service in description.services.items():
        tables[f"services.{name}.env"] = service.env
        tables[f"services.{name}.config"] = service.config
        tables[f"services.{name}.options"] = service.options

    for section, keys in tables.items():
        for key in keys:
            if key in KEY_PLACES and key not in (*_ORDINARY_NAMES, *description.options):
                advice = f"if you mean kingslayer's setting, move it {KEY_PLACES[key]}"
                yield f"{description.where(section, key)} is only an entry of that table; {advice}"
