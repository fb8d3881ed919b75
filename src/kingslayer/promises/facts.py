"""Resolves the features of a service into the facts that the table of promises asks for.

Each optional part and each key of `promises` or `without` is a fact of the same name. The constants name the others.
"""

from __future__ import annotations

from typing import Final

from kingslayer.api.features import (
    EXACT_RETRIES,
    EXHAUSTIVE_CLAIMS,
    FENCED_REPORTS,
    LASTING_IDS,
    LASTING_STATUS,
    ON_REQUEST,
    PARTS,
    PROMISES,
    SINGLE_END,
    UNIQUE_IDS,
    Features,
)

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

_STATED_BY_TASKS: Final = (EXACT_RETRIES, SINGLE_END, LASTING_STATUS, EXHAUSTIVE_CLAIMS)
"""The further promises that the protocol `Tasks` states itself."""


def facts_of(facet: str, features: Features) -> frozenset[str]:
    """Return all that the features of one facet state or imply."""
    known = [*PARTS.get(facet, ()), *PROMISES.get(facet, ())]
    facts = {name for name in known if name in features}
    facts.update(features.promises)

    is_ttl_known = facet != "tasks" or "timeouts" in facts or features.ttl_s is not None
    implied = {
        UNIQUE_IDS: LASTING_IDS in facts,
        TTL: features.expires,
        NO_TTL: not features.expires,
        SHORT_TTL: features.expires and is_ttl_known and (features.ttl_s or 0) <= AWAITED_S,
        NO_DELAY: not features.lock_delay_s,
        CONNECTION: "connection" in features.endings,
        QUESTION: not facts.isdisjoint(("extend", "is_held", "renew")),
        AT_LEAST_ONCE: not features.is_at_most_once and features.attempts_max != 1,
        AT_MOST_ONCE: features.is_at_most_once,
        KNOWN_BACK_OFF: features.redelivery_s is not None,
        CONSTRAINTS: not facts.isdisjoint(("capabilities", "excluded")),
        WHOLE_PROTOCOL: _has_whole_protocol(facet, features),
    }
    facts.update(fact for fact, is_true in implied.items() if is_true)

    if facet == "tasks" and WHOLE_PROTOCOL in facts:
        facts.update(_STATED_BY_TASKS)
    # `without = ["owner_check"]` withdraws only the refusal. A description that does not mention the part at all is
    # of a service that cannot tell its workers apart.
    if "owner_check" not in facts and "owner_check" not in features.without:
        facts.discard(FENCED_REPORTS)
    return frozenset(facts)


def _has_whole_protocol(facet: str, features: Features) -> bool:
    if [*features.endings] != ["ttl"] or features.is_at_most_once or "server_ids" in features:
        return False
    return features.lacking(facet).keys() <= ON_REQUEST
