"""Bugs of the system `memory` (`--option bug=NAME`). The harness must find each of them.

A bug is a subclass of `Machine` or of `Replicas` that does one thing wrong. It replaces its base class. The first line
of its docstring is what people read about it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kingslayer.clusters.systems.memory.bugs.election import ELECTION_BUGS
from kingslayer.clusters.systems.memory.bugs.keyspace import KEYSPACE_BUGS
from kingslayer.clusters.systems.memory.bugs.leases import LEASE_BUGS
from kingslayer.clusters.systems.memory.bugs.lock import LOCK_BUGS
from kingslayer.clusters.systems.memory.bugs.membership import MEMBER_BUGS
from kingslayer.clusters.systems.memory.bugs.nodes import NODE_BUGS
from kingslayer.clusters.systems.memory.bugs.register import REGISTER_BUGS
from kingslayer.clusters.systems.memory.bugs.tasks import TASK_BUGS
from kingslayer.clusters.systems.memory.bugs.transactions import TRANSACTION_BUGS
from kingslayer.clusters.systems.memory.bugs.watch import WATCH_BUGS

BUGS_BY_FACET: Final[Mapping[str, Mapping[str, type]]] = {
    "register": REGISTER_BUGS,
    "lock": LOCK_BUGS,
    "election": ELECTION_BUGS,
    "tasks": TASK_BUGS,
    "watch": WATCH_BUGS,
    "leases": LEASE_BUGS,
    "membership": MEMBER_BUGS,
    "transactions": TRANSACTION_BUGS,
    "keyspace": KEYSPACE_BUGS,
}
BUGS: Final[Mapping[str, type]] = {
    **{name: bug for bugs in BUGS_BY_FACET.values() for name, bug in bugs.items()},
    **NODE_BUGS,
}


def summary(bug: type) -> str:
    """Return the first line of a bug's docstring, without its capital letter and its period."""
    line = (bug.__doc__ or "").partition("\n")[0].removesuffix(".")
    return line[:1].lower() + line[1:]
