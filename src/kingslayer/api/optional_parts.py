"""The words that `has`, `without` and `promises` may use for each facet. facets.py has the methods of the facets."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple


class OptionalParts(NamedTuple):
    """What a service may state about one facet.

    Attributes:
        parts: what a service may lack, each with what it means.
        default_promises: the keys that are checked unless `without` names them, each with what it means.
        further_promises: the keys that are checked only if a service's `promises` names them.
        short_names: by the full name of a promise, the word in `without` that means the same.
        holder_requests: the requests that a holder sends about its own grant.
    """

    parts: Mapping[str, str] = {}
    default_promises: Mapping[str, str] = {}
    further_promises: Mapping[str, str] = {}
    short_names: Mapping[str, str] = {}
    holder_requests: tuple[str, ...] = ()


_OF_GRANTS: Final = {
    "named_grants": "a request about a former grant is refused, even if the same client has a new one",
    "portable_grants": "any client can send a request about a grant, and one about an ended grant changes nothing",
}
"""The further promises about requests that name a grant."""
_FINAL_EXPIRY: Final = {"final_expiry": "an expired lock cannot be extended"}
"""A System in Python promises this by default. A description must add it."""


OPTIONAL_PARTS: Final = {
    "register": OptionalParts(
        parts={"delete": "a deleted key stays deleted"},
    ),
    "lock": OptionalParts(
        parts={
            "try_acquire": "a request that never waits",
            "extend": "an extension keeps the lock for another time to live",
            "is_held": "a client can ask whether its grant is still valid",
            "owner_check": "a successful release proves that the client still held the lock",
        },
        default_promises=_FINAL_EXPIRY,
        further_promises={
            **_OF_GRANTS,
            **_FINAL_EXPIRY,
            "longer_renewals": "an extension lasts for the time that it asks for, even beyond the first one",
        },
        short_names={"lock.final_expiry": "final_expiry"},
        holder_requests=("extend", "release", "is_held"),
    ),
    "election": OptionalParts(
        parts={
            "renew": "a renewal keeps the leadership for another time to live",
            "resign": "nobody leads after resigning",
            "leader": "observers are told the present leader",
            "watch": "a watch shows the leaders in order",
            "terms": "terms grow, and each has one leader",
            "owner_check": "a successful resignation proves that the client still led",
        },
        further_promises=_OF_GRANTS,
        holder_requests=("renew", "resign"),
    ),
    "tasks": OptionalParts(
        parts={
            "status": "a status agrees with the claims and the completion",
            "results": "a status has the result of the completion",
            "fail": "a failure does not reopen a completed task",
            "heartbeat": "a heartbeat keeps the claim for another timeout",
            "timeouts": "a claim lasts for its timeout, and then the task is handed out again",
            "owner_check": "a worker is refused once another one has claimed its task",
            "epochs": "each claim of a task has a greater epoch",
            "server_ids": "the server chooses the ids of tasks",
            "claim_by_name": "a worker can ask for one task",
            "priorities": "the most urgent task is claimed first",
            "capabilities": "a worker gets only tasks that it can do",
            "excluded": "an excluded worker does not get the task",
            "deadlines": "no task is claimed after its deadline",
            "retries": "no task is retried more often than it allows",
            "offer": "a worker can hand its task over",
            "steal": "a worker can take a task over",
        },
        default_promises={
            "exclusion": "no task is handed out while a claim on it is valid",
            "final_completion": "a completed task is never handed out again",
            "fenced_reports": "the report of a former worker changes nothing",
        },
        further_promises={
            **_OF_GRANTS,
            "exact_retries": "a task gets retries_max + 1 claims, whether they fail or time out",
            "unique_ids": "a task that is submitted twice exists once",
            "lasting_ids": "a completed task does not run again if it is submitted again",
            "reusable_ids": "the id of a completed task can be submitted again, and makes a new task",
            "reusable_dead_ids": "so can the id of a task that has used up its attempts",
            "single_end": "once a claim was completed or failed, further reports about it change nothing",
            "lasting_status": "a status shows the latest epoch, and no task is ever forgotten",
            "exhaustive_claims": "a claim finds nothing only if no task is available",
        },
        short_names={
            "tasks.exclusion": "exclusion",
            "tasks.final_completion": "final_completion",
            "tasks.owner_check": "owner_check",
            "tasks.fenced_reports": "fenced_reports",
        },
        holder_requests=("complete", "fail", "heartbeat"),
    ),
    "leases": OptionalParts(
        parts={
            "revoke": "a revoked lease is gone",
            "attach": "a key exists as long as its lease",
        },
        default_promises={"final_expiry": "an expired lease cannot be renewed"},
        short_names={"lease.final_expiry": "final_expiry"},
    ),
    "queue": OptionalParts(
        parts={"acknowledge": "a value that was not acknowledged is delivered again"},
    ),
}
"""By facet. Only the facet of a built-in primitive can have some."""


def parts_of(facet: str) -> Mapping[str, str]:
    """Return the optional parts of a facet, each with what it means."""
    return OPTIONAL_PARTS.get(facet, OptionalParts()).parts


def facets_with_parts() -> list[str]:
    """Return the facets for which a service can declare features."""
    return [*OPTIONAL_PARTS]
