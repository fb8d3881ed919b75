"""Keeps apart the keys of workloads that share a cluster. A service may build its elections on its locks."""

from __future__ import annotations

from typing import Any, Final, NamedTuple, cast

from kingslayer.api.facets import Facet


class _Keys(NamedTuple):
    """What a facet appends to its keys, and its methods whose first argument is a key."""

    suffix: str
    methods: tuple[str, ...]


# The suffixes are letters, which any service takes. Tasks keep their ids, because answers name them.
_KEYS: Final = {
    "register": _Keys("xr", ("read", "write", "cas", "delete")),
    "lock": _Keys("xl", ("acquire", "try_acquire")),
    "election": _Keys("xe", ("campaign", "renew", "resign", "leader", "watch")),
    "leases": _Keys("xs", ("attach", "read")),
}


def key_suffix(facet: str) -> str:
    """Return what the servers see after each key of a facet; empty if nothing."""
    return _KEYS[facet].suffix if facet in _KEYS else ""


def with_separate_keys(name: str, client: Facet) -> Facet:
    """Return a client whose keys no other facet uses. `name` may have a variety, as in "lock=recipe"."""
    keys = _KEYS.get(name.partition("=")[0])
    return cast(Facet, _SuffixedFacet(client, keys)) if keys else client


class _SuffixedFacet:
    def __init__(self, client: Facet, keys: _Keys) -> None:
        self._client = client
        self._keys = keys

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._client, name)
        if name not in self._keys.methods:
            return method
        return lambda key, *arguments: method(f"{key}{self._keys.suffix}", *arguments)
