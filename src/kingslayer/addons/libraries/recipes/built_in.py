"""Reads from a user's class which parts of the built-in lock, election or tasks it has."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.addons.libraries.library.run import Workers, name_of
from kingslayer.api.errors import UsageError
from kingslayer.api.features import LONGER_RENEWALS, Features
from kingslayer.clusters.systems.described.features import PAGE, with_lazy_expiry
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.operation import Role

CORES: Final = {
    "lock": (("try_acquire", "acquire"), ("release",)),
    "election": (("campaign",),),
    "tasks": (("submit",), ("claim",), ("complete",)),
}
"""The methods that a class needs for each primitive: one of each group."""
CHOICES: Final = 'give "lock", "election", "tasks", or a Primitive of your own'
TTL: Final = "ttl_s"
_NEEDED: Final = {"lock": "key", "election": "election"}
"""A request for a hold must take this argument. Otherwise all keys would share one hold, and look stuck."""
_NEEDED_BY_PART: Final = {"claim_by_name": ("claim", "task"), "capabilities": ("claim", "capabilities")}
"""For a declared part, the method and the argument without which a correct library would break its promise."""


class BuiltInUse(NamedTuple):
    """How a class offers a built-in primitive. `arguments` has the names that each of its methods takes."""

    facet: str
    class_name: str
    features: Features
    arguments: Mapping[str, Sequence[str]]


def class_of(workers: Workers) -> type | None:
    """Return the user's class; None if a function makes the instances."""
    connect = workers.connect.func if isinstance(workers.connect, partial) else workers.connect
    return connect if isinstance(connect, type) else None


def declared_features(workers: Workers) -> Mapping[str, Features]:
    """Return the argument `features`. Raise UsageError if it has another shape."""
    features = workers.features or {}
    is_table = isinstance(features, Mapping) and all(isinstance(value, Features) for value in features.values())
    if not (is_table and features.keys() <= CORES.keys()):
        hint = 'for "lock", "election" or "tasks", write features={"lock": Features(has=["owner_check"])}'
        raise UsageError(f"features={features!r} is not valid", hint)
    return features


def facets_of(user_class: type) -> list[str]:
    """Return the built-in primitives whose core methods a class has."""
    return [facet for facet in CORES if not _missing_core(user_class, facet)]


def use_of(workers: Workers, facet: str) -> BuiltInUse:
    """Return what the methods of the user's class show, together with what `features` declares.

    Raises:
        UsageError: the class does not fit, or contradicts `features`.
    """
    if facet not in CORES:
        raise UsageError(f"Workers cannot check {facet!r}", CHOICES)
    user_class = class_of(workers)
    if user_class is None:
        what = f"kingslayer reads the operations of {facet!r} from a class, but {name_of(workers)} is a function"
        raise UsageError(what, "give the class, or functools.partial of it")
    if missing := _missing_core(user_class, facet):
        what = f"{user_class.__name__} has no method {' or '.join(missing)}, which {facet!r} needs"
        raise UsageError(what, f"add `{_definition(facet, missing[0])}`")

    # Polling `leader` takes the place of `watch`, which a thread could not cancel.
    methods = [f for f in BUILT_IN[facet].operations if f != "watch" and _has_method(user_class, f)]
    arguments = {f: _arguments_of(user_class, facet, f) for f in methods}
    declared = declared_features(workers).get(facet, Features())
    if isinstance(declared.has, str) or isinstance(declared.without, str):  # merging would split it into letters
        raise UsageError(f"features[{facet!r}] {declared.mistake(facet)}", f"see {PAGE}")

    use = BuiltInUse(facet, user_class.__name__, _with_implied(facet, declared, arguments), arguments)
    if mistake := use.features.mistake(facet) or _contradiction(use):
        raise UsageError(f"features[{facet!r}] {mistake}", f"see {PAGE}")
    _require_duration(use)
    return use


def _has_method(user_class: type, f: str) -> bool:
    return callable(getattr(user_class, f, None))


def _missing_core(user_class: type, facet: str) -> Sequence[str]:
    """Return the first group of CORES of which a class has no method; empty if there is none."""
    return next((group for group in CORES[facet] if not any(_has_method(user_class, f) for f in group)), ())


def _offered(facet: str, f: str) -> list[str]:
    """Return the arguments that a method may take. Many queues want the timeout with the claim, and not the task."""
    operation = BUILT_IN[facet].operations[f]
    starts_timeout = facet == "tasks" and f in ("claim", "heartbeat")
    return [*operation.arguments, TTL] if starts_timeout else [*operation.arguments]


def _definition(facet: str, f: str) -> str:
    return f"def {f}({', '.join(('self', *_offered(facet, f)))})"


def _arguments_of(user_class: type, facet: str, f: str) -> list[str]:
    """Return the arguments that a method takes by name. Raise UsageError if it cannot be called with them."""
    is_static = isinstance(inspect.getattr_static(user_class, f), staticmethod | classmethod)
    instance = [] if is_static else [None]
    signature = inspect.signature(getattr(user_class, f))
    names = [name for name in _offered(facet, f) if name in signature.parameters]

    hint = f"write `{_definition(facet, f)}`, with these names; leave out the arguments that it does not need"
    try:
        signature.bind(*instance, **dict.fromkeys(names))
    except TypeError as error:
        raise UsageError(f"kingslayer cannot call {user_class.__name__}.{f}: {error}", hint) from None
    needed = _NEEDED.get(facet) if BUILT_IN[facet].operations[f].role is Role.TAKE else None
    if needed and needed not in names:
        raise UsageError(f"{user_class.__name__}.{f} must take the argument `{needed}`", hint)
    return names


def _takes_ttl(facet: str, arguments: Mapping[str, Sequence[str]]) -> bool:
    """Return whether each method that asks for a hold takes its time to live."""
    takes = ("claim",) if facet == "tasks" else BUILT_IN[facet].with_role(Role.TAKE)
    return all(TTL in arguments[f] for f in takes if f in arguments)


def _with_implied(facet: str, declared: Features, arguments: Mapping[str, Sequence[str]]) -> Features:
    """Add the parts that the methods show. No signature shows a promise, such as `owner_check`."""
    parts = [f for f in arguments if f in BUILT_IN[facet].parts]
    if "leader" in arguments:
        parts.append("watch")
    if facet == "tasks" and _takes_ttl(facet, arguments):
        parts.append("timeouts")

    features = replace(declared, has=[*dict.fromkeys((*parts, *(declared.has or ())))], ends=declared.ends or "ttl")
    if not (_takes_ttl(facet, arguments) or "timeouts" in features):
        features = replace(features, ttl_unit="none")
    return with_lazy_expiry(features) if facet == "lock" else features


def _contradiction(use: BuiltInUse) -> str:
    """Return what the features state and the methods cannot do, beginning with the key; empty if there is nothing."""
    features = use.features
    operations = BUILT_IN[use.facet].operations
    for part in features.has or ():
        method = "leader" if part == "watch" else part
        if part in operations and method not in use.arguments:
            return f"has: {use.class_name} has no method {method}"
    for part, (f, argument) in _NEEDED_BY_PART.items():
        if part in (features.has or ()) and argument not in use.arguments.get(f, ()):
            return f"has: {part} needs the argument `{argument}` of {use.class_name}.{f}"
    if LONGER_RENEWALS in features.promises and TTL not in use.arguments.get("extend", ()):
        return f"promises: {LONGER_RENEWALS} needs the argument `{TTL}` of {use.class_name}.extend"
    if features.new_receipts:
        return "new_receipts: a class keeps the latest receipt in `self`"
    return ""


def _require_duration(use: BuiltInUse) -> None:
    """Raise UsageError if nothing says how long a lock or a leadership lasts. A guess would accuse the library."""
    features = use.features
    is_known = features.ttl_s or not features.expires or _takes_ttl(use.facet, use.arguments)
    if use.facet != "tasks" and not is_known:
        hint = f'take the argument `{TTL}`, or give features={{"{use.facet}": Features(ttl_s=3)}} or ends="never"'
        raise UsageError(f"{use.class_name} does not say how long a hold lasts", hint)
