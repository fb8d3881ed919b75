"""Notices clients that ask the server for another address, and then go round their relay, as with Redis Sentinel."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Final

from kingslayer.api.errors import ContractError
from kingslayer.clusters.relay.links import RelayLink

SILENT_MIN: Final = 2


class WorkerTraffic:
    """A worker can learn that a task has come, or that another one has given up a lock, only through its link.

    Args:
        relays: the link of each worker. Empty if no fault depends on them.
    """

    def __init__(self, relays: Mapping[str, RelayLink]) -> None:
        self._relays = relays
        self._marks: dict[Hashable, dict[str, int]] = {}
        self._told = 0
        self._silent = 0

    def mark(self, news: Hashable) -> None:
        """Note each link's byte count before any worker can know of `news`, such as a new task."""
        if self._relays:
            self._marks[news] = {slot: link.carried_bytes for slot, link in self._relays.items()}

    def told(self, slot: str, news: Hashable) -> None:
        """Note that a worker knows of `news`, and whether its link has carried bytes since the `mark`.

        Raises:
            ContractError: most news came while the worker's link carried nothing.
        """
        if (bytes_at_mark := self._marks.pop(news, None)) is None:
            return
        self._told += 1
        self._silent += self._relays[slot].carried_bytes == bytes_at_mark[slot]
        if self._silent >= SILENT_MIN and 2 * self._silent > self._told:
            raise ContractError(
                f"the worker {slot} bypasses the address that it was given, so connection faults cannot reach "
                "it: if the server redirects clients to another address, pass that address as `server`"
            )
