"""Says whether the requests that contain the `key` of [lease] are all about one thing, and names them for people."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from kingslayer.api.parts import MatchedStatement
from kingslayer.text.secrets import masked
from kingslayer.text.short_forms import cut

_TITLE_CHARS: Final = 120
_PLACES_SHOWN: Final = 2


def are_about_one_thing(statements: Iterable[str], matches: Sequence[MatchedStatement]) -> bool:
    """Return whether shared tables or keys link all these statements. If not, one of them is not about the lease.

    Other `matches` may be the link: each shard has a key of its own, but the same statement renews them all.
    """
    groups: list[set[str]] = []
    for match in matches:
        # Statements without a place, such as calls of functions, share the empty one.
        group = {_shape(match.statement), *(match.places or [""])}
        linked = [other for other in groups if other & group]
        groups = [other for other in groups if other not in linked]
        groups.append(group.union(*linked))

    shapes = {_shape(statement) for statement in statements}
    return sum(bool(group & shapes) for group in groups) <= 1


def labels(matches: Iterable[MatchedStatement]) -> list[str]:
    """Return each statement once, with its tables or keys, such as "`SET ? NX PX` on leader"."""
    places_by_title: dict[str, set[str]] = {}
    for match in matches:
        places_by_title.setdefault(match.title, set()).update(match.places)

    named = []
    for title, places in places_by_title.items():
        shown = sorted(places)[:_PLACES_SHOWN] + (["…"] if len(places) > _PLACES_SHOWN else [])
        where = f" on {', '.join(shown)}" if shown else ""
        named.append(masked(f"`{cut(title, _TITLE_CHARS)}`{where}"))
    return named


def _shape(statement: str) -> str:
    """Return a statement's name without the digest of its constants."""
    return statement.partition(" #")[0]
