"""Writes the replicas' applied indexes and digest mismatches to the history. Matching digests are only counted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from kingslayer.api.capabilities import NodeDigest
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import APPLIED, COMPARED, DIGEST, RUN


class ReplicaRecorder:
    """Records observations of the replicas in a run's history.

    Attributes:
        agreements: by node, how many of its digests equalled another node's. If digests are logged, only those count.
        has_indexes: the statuses have the applied indexes, so no other source is recorded.
    """

    def __init__(self, recorder: Recorder) -> None:
        self.recorder = recorder
        self.agreements = Counter[str]()
        self.has_indexes = False

    def applied(self, node: str, at: Any) -> None:
        """Record a node's applied index for the report, unless the recorded statuses have it already."""
        if self.has_indexes:
            return
        index = index_in(at)
        if index is not None:
            self.recorder.record(f"{APPLIED}:{node}", "ok", APPLIED, node, None, index)

    def differ(self, source: str, digests: Mapping[str, NodeDigest]) -> None:
        """Record that nodes have different data checksums at the same log index.

        `source` says whether the nodes were asked for the checksums, or have logged them.
        """
        for node, digest in digests.items():
            self.recorder.record(
                f"{DIGEST}:{node}", "ok", DIGEST, node, source, {"at": digest.at, "digest": digest.digest}
            )

    def close(self) -> None:
        """Record in the history how many of each node's data checksums matched another node's."""
        if self.agreements:
            self.recorder.record(RUN, "ok", COMPARED, None, None, dict(self.agreements))


def index_in(at: Any) -> int | None:
    """Extract the integer position from a digest's `at` field, such as 7, "7" or {"index": 7}; None if impossible."""
    if isinstance(at, dict) and len(at) == 1:
        (at,) = at.values()
    if isinstance(at, str) and at.isdecimal():
        return int(at)
    return at if type(at) is int else None
