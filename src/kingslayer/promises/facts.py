"""The facts about a service that promises ask for. `facts_of` finds them in the service's features.

Each optional part and each key of `promises` or `without` is a fact of the same name. The constants name the others.
"""

from __future__ import annotations

from typing import Final

AWAITED_S: Final = 60.0
"""The longest time to live for which a run waits."""
RETURN_S: Final = 60.0
"""How long clients wait for an expired hold or task, if the service does not declare its lock delay or its reaper."""

TTL: Final = "a time to live"
NO_TTL: Final = "no time to live"
SHORT_TTL: Final = "a short time to live"
NO_DELAY: Final = "no lock delay"
CONNECTION: Final = "holds that end with the connection"
QUESTION: Final = "a request that renews or checks a hold"
AT_LEAST_ONCE: Final = "at-least-once delivery"
AT_MOST_ONCE: Final = "at-most-once delivery"
KNOWN_BACK_OFF: Final = "redelivery_s"
CONSTRAINTS: Final = "capabilities or excluded workers"
WHOLE_PROTOCOL: Final = "the whole protocol"
"""The service has every usual part of its facet, so it is held to all that the facet's protocol states."""
