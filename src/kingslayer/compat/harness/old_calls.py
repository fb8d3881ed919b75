"""Calls of earlier releases, done with today's code. Only the tables in kingslayer.compat.old_names lead here."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakKeyDictionary

from kingslayer.api.features import facts_of
from kingslayer.api.parts import UNPRIVILEGED
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.promises.facts import WHOLE_PROTOCOL

if TYPE_CHECKING:
    from kingslayer.api.features import Features
    from kingslayer.api.nodes import Node
    from kingslayer.api.protocols import Checker
    from kingslayer.checkers import Linearizable

# --- checkers --------------------------------------------------------------------------------------------------------


def linearizable(name: str, **limits: Any) -> Linearizable:
    """Return the general checker of linearizability for a model.

    Raises:
        UsageError: no model has that name.
    """
    from kingslayer import checkers
    from kingslayer.api.errors import UsageError

    general_checker = checkers.Linearizable(checkers.MODELS[name], **limits) if name in checkers.MODELS else None
    checker = general_checker or checkers.checker_for(name, **limits)
    if not isinstance(checker, checkers.Linearizable):
        raise UsageError(
            f"the model {name} has its own checker, and does not use the linearizability checker",
            "call checker_for() with the model's name instead",
        )
    return checker


def _checker_for(name: str, **limits: Any) -> Checker:
    from kingslayer.checkers import checker_for

    return checker_for(name, **limits)


_NEAR_LINEAR = "mutex owner-mutex fenced-mutex set append fifo-queue unique-ids growing-ids counter counter-bounds"
NEAR_LINEAR = {name: partial(_checker_for, name) for name in _NEAR_LINEAR.split()}
BY_COLUMNS = False
"""It only made the search faster."""


def is_full(features: Features, facet: str) -> bool:
    """Return whether the service keeps everything that the facet's protocol states."""
    return WHOLE_PROTOCOL in facts_of(facet, features)


def keeps(features: Features, *names: str) -> bool:
    """Return whether a task queue has all these parts and further promises."""
    return facts_of("tasks", features).issuperset(names)


# --- methods of nodes ------------------------------------------------------------------------------------------------


class Probe(NamedTuple):
    """The addresses whose test packets arrived, and those whose packets were dropped, since `probe_reset`."""

    heard: frozenset[str]
    dropped: frozenset[str]


class DiskTrial(NamedTuple):
    """The result of writing a test file, and the number of flushes that were delayed."""

    error: str
    fsync_ms: float
    held: int


_heard: WeakKeyDictionary[Node, set[str]] = WeakKeyDictionary()
_dropped_before: WeakKeyDictionary[Node, Mapping[str, int]] = WeakKeyDictionary()


async def _dropped(node: Node) -> Mapping[str, int]:
    return await node.links.dropped() if hasattr(node, "links") else {}


async def blocked(node: Node) -> frozenset[str]:
    """Return the addresses that are cut off."""
    return frozenset(await _dropped(node))


async def probe_reset(node: Node) -> None:
    """Forget which test packets have arrived at a node, and which were dropped."""
    await node.probes.received()
    _dropped_before[node] = await _dropped(node)
    _heard[node] = set()


async def probe(node: Node) -> Probe:
    """Return the addresses whose test packets have arrived, or were dropped, since `probe_reset`."""
    heard = _heard.setdefault(node, set())
    before = _dropped_before.get(node, {})
    heard.update(await node.probes.received())
    dropped = (source for source, count in (await _dropped(node)).items() if count > before.get(source, 0))
    return Probe(frozenset(heard), frozenset(dropped))


async def pending(node: Node, number: int) -> bool:
    """Return whether a signal still waits for the server."""
    return await node.cpu.pending(number)


async def skew(node: Node, programme: Sequence[tuple[float, int, float]], clocks: Sequence[str]) -> None:
    """Skew the clocks of the server."""
    await node.clock.skew(programme, clocks)


async def spoil(node: Node, trouble: str, hold_ms: float = 0) -> None:
    """Make the disk "full" or "read-only", or delay its flushes. "" and 0 heal both."""
    if hold_ms or hasattr(node, "flush_delay"):
        await node.flush_delay.set(hold_ms)
    if trouble:
        await node.disk.fail(trouble)
    elif not hold_ms and hasattr(node, "disk"):
        await node.disk.mend()


async def try_disk(node: Node) -> DiskTrial:
    """Write, flush and delete a file."""
    written = await node.disk.test_write()
    delayed_flushes = await node.flush_delay.count() if hasattr(node, "flush_delay") else 0
    return DiskTrial(written.error, written.fsync_ms, delayed_flushes)


async def read_part(part: Any) -> Any:
    """Serve the old calls `node.clock()` and `node.memory()`. Today both attributes are parts, not methods."""
    return await (part.read() if hasattr(part, "read") else part.usage())


# --- arguments -------------------------------------------------------------------------------------------------------
# Each function gets today's method and the arguments of a call. It returns the call to do instead, or None if the
# arguments are today's.

Call = Callable[[], Any] | None


class Right(StrEnum):
    """What a machine must be able to do for some faults."""

    FILTER = "filter"
    TRACE = "trace"
    VOLUME = "volume"
    HOLD = "hold"


_PARTS = {"filter": ("links", "packets"), "trace": ("clock",), "volume": ("disk",), "hold": ("flush_delay",)}


def rights(method: Callable[..., Any], *args: Any, **named: Any) -> Call:
    """Translate an old call whose last argument is `rights` into a call with `parts`. Return None for other calls."""
    given: Collection[str]
    if "rights" in named:
        given = named.pop("rights")
    elif isinstance(args[-1], Collection) and any(isinstance(argument, Right) for argument in args[-1]):
        given = args[-1]
        args = args[:-1]
    else:
        return None
    parts = UNPRIVILEGED.union(*(_PARTS[right] for right in given))
    return partial(method, *args, **named, parts=parts)


def session_of_pytest(method: Callable[..., Any], runner: object, *args: Any, **named: Any) -> Call:
    """Translate the old call `RunWorkload(cluster, session, item)`. Return None for other calls."""
    given = dict(zip(("cluster", "session", "item"), args, strict=False)) | named
    if not hasattr(given.get("session"), "runner"):
        return None
    # Initialize `runner` as a copy of the session's runner for this item, with the given cluster.
    return lambda: vars(runner).update(vars(given["session"].runner(given["item"])), _cluster=given["cluster"])


def by_columns(method: Callable[..., Any], *args: Any, **named: Any) -> Call:
    """Return an old call of a model without its last argument, `by_columns`. Return None for other calls."""
    if named.pop("by_columns", None) is not None:
        return partial(method, *args, **named)
    return partial(method, *args[:-1], **named) if isinstance(args[-1], bool) else None


IS_OF_LIBRARY = property(lambda config: config.subject in ("library", "jobs"))


PROTOCOLS = {name: primitive.protocol for name, primitive in BUILT_IN.items()}
