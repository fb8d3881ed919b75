"""The table [digest]: asks a node for a checksum of its data; see HasDigest."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from kingslayer.api.errors import unreadable
from kingslayer.api.protocols import Node, NodeDigest
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.steps import Question, step_of
from kingslayer.clusters.systems.described.tables import Step
from kingslayer.clusters.systems.described.templates import Values


class DigestLocations(msgspec.Struct, kw_only=True):
    """Where a response has a checksum and its position."""

    at: str
    """The [location](#results) of a log index."""
    digest: str
    """The location of the checksum. Nodes at the same index must have the same checksum."""


class DigestTable(DigestLocations, kw_only=True):
    """With this table, kingslayer [compares the replicas](checks.md#how-replicas-are-compared) throughout each run.

    It has [a request](#requests) or a `command` with `at` and `digest`, or `lines`, or both.
    """

    earlier: Step = None
    """A step such as `"GET /digest?index={at}"`, if the index keeps growing even without clients.

    kingslayer then asks one node for its checksum, and the others for theirs at the same index.
    """
    lines: str | Sequence[str] = ()
    r"""Regular expressions for a checksum that the server logs after each whole entry that it applies:
    `'applied (?P<at>\d+) hash (?P<digest>\w+)'`. An anomaly then names the first index at which two replicas differ. A
    group `key` tells several replicated logs apart.
    """


class Digests:
    """Asks nodes for a checksum of their data, as [digest] in the system's TOML file specifies.

    A checksum at a past revision is available only if the table has the key `earlier`.

    Args:
        values: returns the values of the placeholders for a node.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(self, description: Description, values: Callable[[Node], Values]) -> None:
        where = description.where("digest")
        self.where = where
        self._values = values
        raw = description.digest
        # `earlier` is the request for a past revision. The other keys describe the request for the newest checksum.
        earlier = None
        if isinstance(raw, dict):
            earlier = raw.get("earlier")
            raw = {key: value for key, value in raw.items() if key != "earlier"}
        self._newest = Question(raw, description, where, DigestLocations)
        self._earlier = None if earlier is None else step_of(earlier, description, f"{where} earlier", ["at"])

    async def ask(self, node: Node, at: Any = None) -> NodeDigest:
        """Return a node's checksum at the position `at` if the server supports that, or else its latest checksum."""
        step = self._newest.step if at is None or self._earlier is None else self._earlier
        values = {**self._values(node), "at": at}
        reply = await step(values)
        at, digest = (self._newest.paths[key].read(reply, values) for key in ("at", "digest"))
        if at is None or digest is None:
            raise unreadable(
                f"{self.where}: the value for `at` or `digest` is null in the response {excerpt(reply.body)}"
            )
        return NodeDigest(at, digest)
