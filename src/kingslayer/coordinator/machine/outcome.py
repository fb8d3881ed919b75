"""What a request has led to, as the client gets it."""

from __future__ import annotations

import json
from typing import Any, Final, NamedTuple

DONE: Final = 200
NO_SUCH_KEY: Final = 404
REFUSED: Final = 409
DROPPED: Final = 410
NEVER_HAPPENED: Final = 503
UNKNOWN: Final = 504


class RequestOutcome(NamedTuple):
    """The answer to a request.

    Attributes:
        status: DONE: it happened. REFUSED, NO_SUCH_KEY, DROPPED: the state does not allow it, so it never will happen.
            NEVER_HAPPENED: it never got into the log. UNKNOWN: it may have happened, or may still happen.
        body: a JSON object.
    """

    status: int
    body: str


def outcome(status: int, **fields: Any) -> RequestOutcome:
    """Return an outcome with these fields in its body."""
    return RequestOutcome(status, json.dumps(fields))
