"""Facet "watch" on Kubernetes: one ConfigMap for each key. Revisions are resourceVersions."""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from http import HTTPStatus
from typing import Any

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Change
from kingslayer.clusters.systems.kubernetes.connection import (
    CONFIG_MAPS,
    Connection,
    Refused,
    config_map,
    name_of,
    value_of,
    version_of,
)


class KubernetesWatch(Connection):
    """Writes and watches through one API server.

    The API selects by labels, not by prefixes. So the part of a key up to its first "/" is a label.
    """

    async def open(self) -> None:
        """Connect, also for the first watch."""
        await super().open()
        self.prepare_watch()

    async def put(self, key: str, value: Any) -> int:
        """Set the value. A random field makes this a change even if the value is the same."""
        data = {"key": key, "value": value, "write": secrets.token_hex(8)}
        return version_of(await self.apply(config_map(_name(key), data, folder=name_of(_folder(key)))))

    async def delete(self, key: str) -> int | None:
        """Remove the key, unless somebody changes it meanwhile. Only a watch tells the revision of a deletion."""
        selector = f"metadata.name={_name(key)}"
        listed = await self.look(CONFIG_MAPS, fieldSelector=selector)
        if not listed["items"]:
            return None

        unchanged = {"preconditions": {"resourceVersion": listed["items"][0]["metadata"]["resourceVersion"]}}
        await self.send("DELETE", f"{CONFIG_MAPS}/{_name(key)}", unchanged)

        try:
            async with aclosing(self.events(CONFIG_MAPS, version_of(listed), fieldSelector=selector)) as events:
                kind, removed = await anext(events)
        except Definite as error:
            raise Indefinite(
                f"the key was deleted at an unknown revision, because the watch failed: {error.error}"
            ) from None
        if kind != "DELETED":
            raise Indefinite(f"the key was deleted at an unknown revision: the next watch event is {kind}, not DELETED")
        return version_of(removed)

    async def revision(self) -> int:
        """Return the resourceVersion of a consistent list, which is empty."""
        return version_of(await self.look(CONFIG_MAPS, fieldSelector="metadata.name=none"))

    async def compact(self, revision: int) -> None:
        """Refuse: the API has no such request."""
        # {"from": 1} says that the service only drops changes by itself, so that the workload does not ask again.
        raise Definite(
            "Kubernetes has no compaction request: the API server drops old changes by itself", observed={"from": 1}
        )

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        """Watch from a revision; without one, list and then watch."""
        after_version = await self.revision() if start is None else max(1, start - 1)  # nothing changes at revision 1
        # Each key has a label with its part up to the first "/". The bare selector "folder" matches all of them.
        folder = _folder(prefix)
        selector = f"folder={name_of(folder)}" if folder else "folder"
        try:
            async with aclosing(self.events(CONFIG_MAPS, after_version, labelSelector=selector)) as events:
                async for kind, changed in events:
                    key = value_of(changed, "key")
                    # A whole folder is not filtered here, so that the checker sees whatever the server selected.
                    if prefix == folder or key.startswith(prefix):
                        yield Change(key, version_of(changed), None if kind == "DELETED" else value_of(changed))
        except Refused as refusal:
            if refusal.code != HTTPStatus.GONE:
                raise
            match = re.search(r"\((\d+)\)$", refusal.error)  # "too old resource version: 7 (58)"
            oldest = int(match[1]) if match else await self.revision()
            raise Definite(refusal.error, observed={"from": oldest + 1}) from None

    async def cancel(self) -> Sequence[Change]:
        """Return nothing: a watch ends with its connection, and the server confirms nothing."""
        return []


def _name(key: str) -> str:
    return f"watch-{name_of(key)}"


def _folder(key: str) -> str:
    """Return a key up to its first "/"; empty if it has none."""
    return key[: key.find("/") + 1]
