"""Builds the JSON Schema of kingslayer.toml from the structs with which the loader reads that file.

It is draft 7, which Taplo and other editors' tools understand. It checks keys and types. Only the loader checks
placeholders, and which keys need each other.
"""

from __future__ import annotations

import dataclasses
import json
import typing
from collections.abc import Iterable
from typing import Any

import msgspec

from benchmarks.manual.texts import default_of, one_line, prose, summary, text_of, without_links
from kingslayer import Features, JobQueue, Workers
from kingslayer.addons.libraries import described as library
from kingslayer.api.features import ENDS
from kingslayer.api.optional_parts import facets_with_parts
from kingslayer.api.own_faults import EFFECTS, SHAREABLE, TARGETS
from kingslayer.clusters.systems.described import actions, keys, operations
from kingslayer.clusters.systems.described.digests import DigestTable
from kingslayer.clusters.systems.described.faults import FaultTable, OnNodeTable
from kingslayer.clusters.systems.described.features import SESSION
from kingslayer.clusters.systems.described.members import MemberLocations, MembersTable
from kingslayer.clusters.systems.described.ports import GivenPort
from kingslayer.clusters.systems.described.requests import RequestTable
from kingslayer.clusters.systems.described.status import StatusTable
from kingslayer.clusters.systems.described.steps import CommandTable
from kingslayer.clusters.systems.described.upgrades import UpgradeTable, VersionLocation
from kingslayer.primitives.catalog import BUILT_IN, functions_of, has_sessions

Schema = dict[str, Any]

CHOICES: dict[tuple[type, str], Iterable[str]] = {
    (Features, "ends"): ENDS,
    (FaultTable, "target"): TARGETS,
    (FaultTable, "effects"): EFFECTS,
    (FaultTable, "shares"): SHAREABLE,
}
"""The keys that take one or several words of a list, which their types do not show."""


def text() -> str:
    """Return the content of the schema's file."""
    system, workers = _table(keys.DescriptionFile), _table(library.LibraryFile)
    # Editors complete keys from `properties`, and ignore conditions. So both kinds of description are merged there.
    offered = workers["properties"] | system["properties"]
    server_keys = _table(library.ServerTable)["properties"] | _table(keys.ServerTable)["properties"]
    offered["server"] = _described({"type": "object", "properties": server_keys}, summary(keys.ServerTable))
    schema = {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "$comment": "Generated from kingslayer's source. To refresh it: kingslayer docs --schema > THIS_FILE",
        "title": "kingslayer.toml",
        "description": system["description"],
        "type": "object",
        "properties": offered,
        "additionalProperties": False,
        "if": {"required": ["workers"]},
        "then": {
            "propertyNames": {"enum": [*workers["properties"]]},
            "properties": {"server": _ref("server-of-workers")},
        },
        "else": {
            "required": system["required"],
            "properties": {"server": _only_keys_of(_table(keys.ServerTable))},
            "if": {"required": ["extends"]},
            "else": {"properties": {"client": _only_built_in(_client())}},
        },
        "definitions": _definitions(),
    }
    return json.dumps(schema, indent=1, ensure_ascii=False) + "\n"


def _definitions() -> dict[str, Schema]:
    """Return the schema for each name that `shape` may have."""
    short_step = [_type(GivenPort), _type(keys.Words)]
    admin_actions = {name: _described(_ref("step"), meaning) for name, meaning in actions.NAMES.items()}
    operation = _table(operations.OperationTable)
    return {
        "step": {"anyOf": [*short_step, _table(RequestTable), _table(CommandTable)]},
        "steps": {"anyOf": [_ref("step"), {"type": "array", "items": _ref("step")}]},
        "step-of-fault": {"anyOf": [_ref("step"), _table(OnNodeTable)]},
        "member-list": {"anyOf": [*short_step, _question(MemberLocations)]},
        "version-question": {"anyOf": [*short_step, _question(VersionLocation)]},
        "operation": {"anyOf": [{"type": "string"}, operation]},
        "service": _table(keys.ServiceTable),
        "lease": _table(keys.LeaseTable),
        "client": _client(),
        "status": _table(StatusTable),
        "members": _table(MembersTable),
        "digest": _question(DigestTable) | {"dependencies": _locations_of_digest()},
        "files": _table(keys.FilesTable),
        "actions": {"type": "object", "properties": admin_actions, "additionalProperties": _ref("step-of-fault")},
        "fault": _table(FaultTable),
        "upgrade": _table(UpgradeTable),
        "workers": _workers(),
        "server-of-workers": _table(library.ServerTable),
    }


def _ref(name: str) -> Schema:
    return {"$ref": f"#/definitions/{name}"}


def _described(schema: Schema, meaning: str) -> Schema:
    """Return a schema with the text that an editor shows for it."""
    return {"description": without_links(one_line(meaning))} | schema


def _type(annotation: Any) -> Schema:
    """Return the schema of a Python type that has no structs in it."""
    schema: Schema = _for_toml(msgspec.json.schema(annotation))
    # An empty schema allows any value. But Tombi warns of each key of a table, unless the schema says so.
    return schema or {"additionalProperties": True}


def _for_toml(part: Any) -> Any:
    """Return a part of a schema without null, which TOML lacks, and with the anchors of JavaScript's patterns."""
    if isinstance(part, list):
        return [_for_toml(item) for item in part if item != {"type": "null"}]
    if not isinstance(part, dict):
        return part

    converted = {key: _for_toml(value) for key, value in part.items()}
    if "pattern" in converted:
        # JavaScript's \w has only ASCII, and Python's has all letters.
        pattern = converted["pattern"].replace(r"\A\w", r"\A[\w]").replace(r"[\w", r"[\w\u00aa-\ud7ff")
        converted["pattern"] = pattern.replace(r"\A", "^").replace(r"\Z", "$")
    if len(converted.get("anyOf", ())) == 1:
        (only,) = converted.pop("anyOf")
        converted |= only
    return converted


def _table(struct: type[msgspec.Struct]) -> Schema:
    """Return the schema of a table that has the fields of a struct, and no other keys."""
    fields = msgspec.structs.fields(struct)
    properties = {}
    for field in fields:
        schema = _type(field.type)
        if choices := CHOICES.get((struct, field.name)):
            word = {"enum": sorted(choices)}
            schema = {"anyOf": [word, {"type": "array", "items": word}]}
        if default := default_of(field):
            schema["default"] = default
        properties[field.name] = _described(schema, text_of(struct, field.name))

    required = [field.name for field in fields if field.required]
    closed = {"type": "object", "properties": properties, "required": required, "additionalProperties": False}
    return _described(closed, prose(struct))


def _question(locations: type[msgspec.Struct]) -> Schema:
    """Return the schema of a request or a command whose table also has the fields of `locations`."""
    schema = _table(locations)
    schema["properties"] |= _table(RequestTable)["properties"] | _table(CommandTable)["properties"]
    return schema | {"required": []}


def _locations_of_digest() -> dict[str, list[str]]:
    """Return the keys that [digest] needs if it asks a node, and does not only read logs."""
    return dict.fromkeys(("request", "command"), _table(DigestTable)["required"])


def _client() -> Schema:
    """Return the schema of [client], which also allows the tables and operations that `extends` may add."""
    schema = _table(keys.ClientTable)
    schema["properties"] |= {name: _facet(name) for name in BUILT_IN}
    return schema | {"additionalProperties": {"type": "object", "additionalProperties": _ref("operation")}}


def _facet(name: str) -> Schema:
    """Return the schema of a table such as [client.lock]."""
    properties = {
        method: _described(_ref("operation"), summary(function)) for method, function in functions_of(name).items()
    }
    if has_sessions(name):
        properties[SESSION] = _described(_ref("operation"), operations.EXTRA_REQUESTS[SESSION])

    features = _table(Features)["properties"]
    if name == "register":
        create = {"anyOf": [_ref("operation"), {"const": False}]}
        properties[operations.CREATE] = _described(create, operations.EXTRA_REQUESTS[operations.CREATE])
        properties |= {key: features[key] for key in ("has", "without")}
    elif name in facets_with_parts():
        properties |= features

    schema = {"type": "object", "properties": properties, "additionalProperties": _ref("operation")}
    return _described(schema, summary(BUILT_IN[name].protocol))


def _only_keys_of(table: Schema) -> Schema:
    """Return a schema that refuses the keys which a table lacks, and checks no values."""
    return {"properties": dict.fromkeys(table["properties"], True), "additionalProperties": False}


def _only_built_in(client: Schema) -> Schema:
    """Return the schema that limits [client] and the tables of its facets to their built-in keys."""
    schema = _only_keys_of(client)
    schema["properties"] |= {name: _only_keys_of(client["properties"][name]) for name in BUILT_IN}
    return schema


def _workers() -> Schema:
    """Return the schema of [workers], which also has most arguments of `Workers` and `JobQueue`."""
    schema = _table(library.WorkersTable)
    for owner in (Workers, JobQueue):
        annotations = typing.get_type_hints(owner)
        for field in dataclasses.fields(owner):
            if field.name not in library.NOT_KEYS:
                argument = _described(_type(annotations[field.name]), text_of(owner, field.name))
                schema["properties"].setdefault(field.name, argument)
    return schema
