"""Says why each promise is tested or is not: because of a line that the user wrote, or because of an assumption."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.api import features as words
from kingslayer.api.optional_parts import OPTIONAL_PARTS, OptionalParts
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems.described.system import DescribedSystem
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.primitives.registry import every, resolve
from kingslayer.promises import cluster, facts
from kingslayer.promises.row import Promise

_SHOWN_BY: Final = {
    words.OWNER_CHECK: "report both says who sends it and lists a refusal",
    words.FENCED_REPORTS: "report says who sends it",
    words.NAMED_GRANTS: "request both names its grant and lists a refusal",
    "epochs": "claim returns an epoch",
    "terms": "campaign returns a term",
    "results": "status returns the result that a completion sends",
    "retries": "submit sends the number of retries",
    "priorities": "submit sends a priority",
    "deadlines": "submit sends a deadline",
    facts.CONSTRAINTS: "submit sends capabilities or excluded workers",
    facts.QUESTION: "request renews or checks a hold",
}
"""The facts that HTTP requests imply. Each text follows "a" or "no"."""
_DECIDED_BY: Final = {
    **dict.fromkeys((facts.TTL, facts.NO_TTL, facts.CONNECTION), ("ends", "a hold ends only by its time to live")),
    **dict.fromkeys((facts.AT_LEAST_ONCE, facts.AT_MOST_ONCE), ("delivery", "delivery is at least once")),
}
"""The facts that one key decides, each with what holds without that key."""
_KEYS_OF_CLUSTER: Final = {
    cluster.AVAILABLE: "available",
    cluster.EXCLUSIVE: "exclusive_s",
    cluster.LOGS_WORK: "work_lines",
    cluster.FENCES: "fencing",
    cluster.WITHOUT_ERRORS: "no_errors",
    cluster.DIGESTS: "[digest] or digest_lines",
}
_ALWAYS: Final = "assumed, because every such service promises this"


class Origin(NamedTuple):
    """Why a promise is made, or why it is not."""

    promise: Promise
    is_made: bool
    why: str


def origins(system: System, made: Mapping[str, str]) -> Iterator[Origin]:
    """Yield the promises of a system's facets and of its cluster. `made` has the names of those that it makes."""
    withdrawals = [*map(Withdrawal.read, info_of(system).withdrawn())]
    for origin in (*_of_facets(system, made), *_of_cluster(made)):
        entries = [entry for entry in withdrawals if entry.promise == origin.promise.name]
        if any(not entry.occasions for entry in entries):
            yield Origin(origin.promise, False, "you wrote them into `without`")
        elif entries and origin.is_made:
            occasions = ", ".join(occasion for entry in entries for occasion in entry.occasions)
            yield origin._replace(why=f"{origin.why}; not under {occasions}, as you wrote in `without`")
        else:
            yield origin


def _of_facets(system: System, made: Mapping[str, str]) -> Iterator[Origin]:
    for name, primitive in every().items():
        if not any(promise.name in made for promise in primitive.promises):
            continue
        facet = _Facet(system, name)
        for promise in primitive.promises:
            yield Origin(promise, promise.name in made, facet.why(promise))


def _of_cluster(made: Mapping[str, str]) -> Iterator[Origin]:
    for promise in cluster.ROWS:
        key = next((_KEYS_OF_CLUSTER[fact] for fact in promise.needs if fact in _KEYS_OF_CLUSTER), None)
        if promise.name in made:
            yield Origin(promise, True, f"you wrote {key}" if key else _ALWAYS)
        elif key:
            yield Origin(promise, False, "assumed, because you have not asked for them")
        else:
            yield Origin(promise, False, "assumed, because they do not fit these nodes, `ends` or `survives`")


class _Facet:
    """What a user has stated about one facet, beside what follows from it."""

    def __init__(self, system: System, name: str) -> None:
        info = info_of(system)
        self._promised = resolve(name, info.features_of(name))
        self._optional = OPTIONAL_PARTS.get(name, OptionalParts())
        self._requests: Mapping[str, Any] = {}
        self._stated: Mapping[str, Any] = msgspec.to_builtins(info.features.get(name, words.FULL))
        if isinstance(system, DescribedSystem):
            self._requests = system.description.requests.get(name, {})
            self._stated = system.description.stated.get(name, {})

    def why(self, promise: Promise) -> str:
        """Return the reason for the first fact that a promise lacks, or else for the last one that it needs."""
        if promise.is_own:
            return "you wrote them"
        lacking = [fact for fact in promise.needs if fact not in self._promised.facts]
        if lacking or not promise.needs:
            return self._why_of(lacking[0]) if lacking else _ALWAYS

        fact = promise.needs[-1]
        exceptions = ", ".join(self._promised.not_for.get(fact, ()))
        return f"{self._why_of(fact)}; not for {exceptions}" if exceptions else self._why_of(fact)

    def _why_of(self, fact: str) -> str:
        is_true = fact in self._promised.facts
        for key in ("without", "promises", "has"):
            if fact in self._stated.get(key, ()):
                return f'you wrote "{fact}" into `{key}`'
        if fact in self._requests:
            return f"you wrote the request `{fact}`"
        if fact in _DECIDED_BY:
            key, default = _DECIDED_BY[fact]
            is_stated = key in self._stated
            return f"you wrote {key} = {json.dumps(self._stated[key])}" if is_stated else f"assumed, because {default}"
        return f"assumed, because {self._assumption(fact, is_true=is_true)}"

    def _assumption(self, fact: str, *, is_true: bool) -> str:
        is_of_protocol = fact in self._optional.parts or fact in words.STATED_BY_TASKS
        if is_true and is_of_protocol and facts.WHOLE_PROTOCOL in self._promised.facts:
            return "the service has every usual part, and so the whole protocol"
        if self._requests and fact in _SHOWN_BY:
            return f"{'a' if is_true else 'no'} {_SHOWN_BY[fact]}"
        if is_true and fact == words.UNIQUE_IDS:
            return f"{words.LASTING_IDS} includes this"
        if is_true:
            return "every such service promises this"
        if fact in self._optional.further_promises:
            return "`promises` does not list them"
        if fact in self._optional.default_promises and fact != words.FENCED_REPORTS:
            return "they need a promise that you wrote into `without`"
        return f"there is no request `{fact}`" if self._requests else "`has` does not list what they need"
