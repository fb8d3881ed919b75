"""The requests for transactions.

| request | body | does |
|---|---|---|
| `POST /transactions` | `{"parts": [["r", KEY, null], ["w", KEY, …], ["append", KEY, …]]}` | reads and writes several keys at one moment, or does nothing |
| `POST /commits` | `{"parts": [["if", KEY, REVISION], ["put", KEY, …, LEASE], ["range", FIRST, END], ["delete", FIRST, END]]}` | changes keys and reads ranges of keys at one revision, or does nothing |
| `POST /ranges` | `{"parts": [["range", FIRST, END, LIMIT]]}` | reads the first keys of ranges at one revision, without an entry in the log |

The first answer has a value for each part: what was read, written or appended. The others have the revision, and for
each `range` and `delete` the keys that it saw, each as `[KEY, …, REVISION]`.
"""  # noqa: E501 (a table)

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from typing import Any, Final

from kingslayer.coordinator.machine.keys import as_json
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import (
    BadRequestError,
    Fields,
    HttpRoute,
    canonical,
    checked_key,
    text,
    whole,
)

PARTS_MAX: Final = 100


def _transact(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    replica.write(client, ["transact", _parts(fields, _READS_AND_WRITES)])


def _commit(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    replica.write(client, ["commit", _parts(fields, _CHANGES_AND_RANGES)])


def _ranges(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    parts = _parts(fields, {"range": (_end, lambda value: whole(value, "the limit"))})

    def query(state: ReplicatedState) -> RequestOutcome:
        seen = ", ".join(as_json(state.keys.between(*bounds)) for _, *bounds in parts)
        return RequestOutcome(DONE, f'{{"revision": {state.keys.revision}, "seen": [{seen}]}}')

    replica.read(client, query)


def _parts(fields: Fields, kinds: Mapping[str, tuple[Callable[[Any], Any], ...]]) -> list[list[Any]]:
    """Return the checked parts of a request.

    Args:
        kinds: for each name of a part, one validator for each argument. A part is [name, key, *arguments].
    """
    parts = fields.get("parts")
    if type(parts) is not list or not 0 < len(parts) <= PARTS_MAX:
        raise BadRequestError(f'"parts" must be a list of 1 to {PARTS_MAX} operations')
    checked = []
    for part in parts:
        checks = kinds.get(part[0]) if type(part) is list and part and type(part[0]) is str else None
        if checks is None or len(part) != 2 + len(checks):
            raise BadRequestError(f"{canonical(part)[:100]} in `parts` is not an operation that this request accepts")
        checked.append(
            [
                part[0],
                checked_key(part[1]),
                *(check(argument) for check, argument in zip(checks, part[2:], strict=True)),
            ]
        )
    return checked


def _end(value: Any) -> str:
    return text(value, "the end")


_READS_AND_WRITES: Final = {"r": (canonical,), "w": (canonical,), "append": (canonical,)}
_CHANGES_AND_RANGES: Final = {
    "if": (lambda value: whole(value, "the revision"),),
    "put": (canonical, lambda value: whole(value, "the lease")),
    "range": (_end,),
    "delete": (_end,),
}
TRANSACTION_ROUTES: Final[Mapping[str, Mapping[str, HttpRoute]]] = {
    "transactions": {"POST": HttpRoute(_transact, "parts")},
    "commits": {"POST": HttpRoute(_commit, "parts")},
    "ranges": {"POST": HttpRoute(_ranges, "parts")},
}
