"""How an operation went wrong. Checkers decide by this, and never by the wording of a server's error."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Final

from kingslayer.history.op import Op
from kingslayer.migrations.events import WAITS_FOR_PROGRAM

_HELD_BACK_PREFIXES: Final = ("not sent", "this client ")
"""How kingslayer's own errors begin if it did not even try to reach the node."""
_NOT_SENT_PREFIXES: Final = ("no connection", *_HELD_BACK_PREFIXES)
_TIMEOUT_WORDS: Final = re.compile("time|deadline|cancel", re.IGNORECASE)


class Failure(StrEnum):
    """The values of `Op.failure`.

    Attributes:
        NOT_SENT: the request never left the client: it was held back, or the node accepted no connection.
        NOT_LEADER: the node refused the request because it does not lead. That says nothing about the key.
        REFUSED: any other failure that certainly had no effect.
        TIMEOUT: the client stopped waiting.
        ERROR: an answer that is neither a success nor a refusal, such as status 500; or a broken connection.
    """

    NOT_SENT = "not-sent"
    NOT_LEADER = "not-leader"
    REFUSED = "refused"
    TIMEOUT = "timeout"
    ERROR = "error"


_BY_VALUE: Final = {failure.value: failure for failure in Failure}


def failure_of(event: Op) -> Failure | None:
    """Return how the operation that has this last event went wrong; None if it succeeded."""
    if event.type == "ok":
        return None
    if event.failure in _BY_VALUE:
        return _BY_VALUE[event.failure]

    # Only the text is left: the history does not record failures, or a client gave nothing but a message.
    error = event.error or ""
    if error.startswith(_NOT_SENT_PREFIXES):
        return Failure.NOT_SENT
    if event.type == "fail":
        return Failure.REFUSED
    if not error or _TIMEOUT_WORDS.search(error):
        return Failure.TIMEOUT
    return Failure.ERROR


def was_held_back(event: Op) -> bool:
    """Return whether the operation that has this last event never left kingslayer, so that it is no evidence at all.

    A connection that the node refused or did not answer is different: it shows that the node did not serve.
    """
    if failure_of(event) is not Failure.NOT_SENT:
        return False
    error = event.error or ""
    return error.startswith(_HELD_BACK_PREFIXES) or error in WAITS_FOR_PROGRAM
