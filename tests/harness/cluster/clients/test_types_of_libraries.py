"""Facets and statuses may answer with the types of their client libraries, where the meaning is clear."""

from __future__ import annotations

import enum
import uuid
from collections import UserList
from collections.abc import Sequence
from decimal import Decimal

import msgspec
import numpy as np
import pytest

from kingslayer import ContractError, Definite, Grant, Leadership, Member, NodeDigest, NodeStatus, TaskStatus
from kingslayer.api.plain_values import as_type, fits, identifier, plain
from kingslayer.clusters.systems.memory import Memory
from kingslayer.options.config import RunConfig
from tests.harness.virtual_runs import run


class Int64(int):
    pass


class Text(str):
    pass


Role = enum.Enum("Role", "LEADER FOLLOWER CANDIDATE")
State = enum.Enum("State", {"DONE": "completed"})
Small = enum.IntEnum("Small", "ONE")


@pytest.mark.parametrize(
    ("value", "kind", "expected"),
    [
        *((odd, int, 1) for odd in (Int64(1), np.int32(1), np.uint64(1), Small.ONE, 1.0, Decimal(1), np.float64(1))),
        *((odd, str, "a") for odd in (Text("a"), b"a", bytearray(b"a"), np.str_("a"), np.bytes_(b"a"))),
        (np.bool_(True), bool, True),
        (Decimal("1.5"), float | None, 1.5),
        (Leadership(b"c1", Int64(3)), Leadership | None, Leadership("c1", 3)),
        (TaskStatus(State.DONE, np.int64(2)), TaskStatus, TaskStatus("completed", 2)),
        (UserList([Member(1, b"n1")]), Sequence[Member], [Member(1, "n1")]),
    ],
)
def test_what_is_clear_becomes_plain(value, kind, expected):
    """The result is stored as the plain value would be."""
    assert msgspec.json.encode(as_type(value, kind)) == msgspec.json.encode(expected)


@pytest.mark.parametrize(
    ("value", "kind"), [(1.5, int), (True, int), (b"1", int), (b"\xff", str), (1, bool), (1j, float)]
)
def test_what_is_unclear_stays_wrong(value, kind):
    """Nothing is guessed."""
    assert not fits(as_type(value, kind), kind)


def test_different_ids_stay_different():
    """An id of bytes is text in the history, and bytes that are no id stay bytes."""
    ids = [b"\xff", b"\\xff", "ÿ".encode(), b"?", uuid.UUID(int=1), (b"a", 1)]
    assert len({msgspec.json.encode(identifier(each)) for each in ids}) == len(ids)
    assert plain({"a": (np.int8(1), b"x")}) == {"a": [1, b"x"]}


class OddFacet:
    """Answers with other types than the facet that it wraps, and demands its own ids back."""

    def __init__(self, inner):
        self._inner = inner

    def __getattr__(self, name):
        getattr(self._inner, name)

        async def call(*args):
            try:
                answer = await getattr(self._inner, name)(*map(self._back, args))
            except Definite as reason:
                raise Definite(reason.error, self._odd(reason.observed)) from None
            return self._odd(answer)

        return call

    def _odd(self, value):
        if isinstance(value, Grant):
            return Grant(value.key.encode(), msgspec.msgpack.encode(value.id), Int64(value.token), value.ttl_s)
        return {int: np.int64, bool: np.bool_}.get(type(value), lambda same: same)(value)

    def _back(self, value):
        return (
            msgspec.structs.replace(value, id=msgspec.msgpack.decode(value.id)) if isinstance(value, Grant) else value
        )


class Odd(Memory):
    def _facet(self, name, node, options):
        return OddFacet(super()._facet(name, node, options))

    async def status(self, node):
        said = await super().status(node)
        leader = said.leader and f"{said.leader}:7000".encode()
        return NodeStatus(Role[said.role.upper()], Int64(said.term), leader, np.int64(said.revision), np.bool_(True))

    async def digest(self, node, at):
        said = await super().digest(node, at)
        return NodeDigest(np.array(said.at), bytes.fromhex(said.digest))


class TextTerm(Memory):
    async def status(self, node):
        return NodeStatus("leader", "7")


def config(system, workload="register"):
    return RunConfig(system=f"{__name__}:{system}", workload=workload, nodes=3, time_limit_s=2, rate=50, nemesis=())


@pytest.mark.parametrize("workload", ["register", "lock"])
def test_a_system_of_odd_types_is_valid(workload, tmp_path):
    """No operation, status or digest has an unknown outcome because of its type."""
    summary, history = run(config("Odd", workload), tmp_path)
    assert summary.verdict == "valid", summary
    assert {op.error for op in history.events if op.type == "info"} <= {"timed out"}


def test_a_term_that_is_no_number_is_the_users_mistake(tmp_path):
    """The run ends before it begins, and the error names the method."""
    with pytest.raises(ContractError, match=r"(?s)TextTerm\.status .*integers"):
        run(config("TextTerm"), tmp_path)
