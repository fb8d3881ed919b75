"""The built-in primitives, and what other modules look up in them."""

from __future__ import annotations

from collections.abc import Mapping
from types import FunctionType
from typing import Final

from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.election import ELECTION
from kingslayer.primitives.keyspace import KEYSPACE
from kingslayer.primitives.leases import LEASES
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.log import LOG
from kingslayer.primitives.membership import MEMBERSHIP
from kingslayer.primitives.queue import QUEUE
from kingslayer.primitives.register import REGISTER
from kingslayer.primitives.tasks import TASKS
from kingslayer.primitives.transactions import TRANSACTIONS
from kingslayer.primitives.watch import WATCH

BUILT_IN: Final[Mapping[str, BuiltIn]] = {
    primitive.name: primitive
    for primitive in (REGISTER, LOCK, ELECTION, TASKS, WATCH, LEASES, MEMBERSHIP, TRANSACTIONS, KEYSPACE, LOG, QUEUE)
}


def functions_of(facet: str) -> dict[str, FunctionType]:
    """Return the methods of a facet by name, with the optional ones, and without `open` and `close`."""
    primitive = BUILT_IN[facet]
    members = vars(primitive.protocol) | vars(primitive.optional_protocol)
    return {name: members[name] for name in primitive.operations}


def emulated_of(facet: str) -> str:
    """Return the operation of a facet that polling can emulate; "" if there is none."""
    return BUILT_IN[facet].emulated if facet in BUILT_IN else ""


def has_sessions(facet: str) -> bool:
    """Return whether a service may tie the holds of a facet to a session or a connection."""
    return facet in BUILT_IN and BUILT_IN[facet].session_trial_ttl_s is not None
