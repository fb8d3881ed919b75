"""The protocol of a workload, and what several workloads share.

The last phase of a run begins with the *final change*, a write that shows that the cluster accepts changes again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from kingslayer.api.errors import ContractError, Definite, Indefinite, UsageError
from kingslayer.api.facet_values import UNNUMBERED, Claim
from kingslayer.api.facets import Facet
from kingslayer.api.features import FULL, Features
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.generator import Context, Generator, calls, on_keys, until_ok
from kingslayer.history.op import Call
from kingslayer.workloads.data.canaries import Canary
from kingslayer.workloads.padding import Bulk

STUCK_S: Final = 10.0
"""After the last heal, an operation that never succeeds for this long is stuck."""

MARGIN: Final = 1.15
"""Clients go on asking for this multiple of the time after which a checker calls something stuck or lost."""

FEATURES: Final = "facet features"
LONG_TTL_S: Final = 10.0
"""The longest server-imposed TTL for which the random operations wait for an expiry. Scripted cases wait longer."""

LAST: Final = "last"
"""The key of a workload's final change. It is a fresh one, so that the change overwrites no evidence."""

KEYS: Final = ("6", "3", "2", "1")
"""The values of the option `keys`, the default first: how many keys the clients use at a time."""


class Workload(Protocol):
    """The operations that clients do, and the checkers that judge them. Each run makes a new one.

    Attributes:
        name: such as "register".
        summary: a one-line description for help texts.
        facets: the client interfaces, such as "lock", that a system must have for this workload.
        options: the allowed values of each `--option`, by name; () allows any value.
    """

    name: str
    summary: str
    facets: Sequence[str]
    options: Mapping[str, Sequence[str]]

    @property
    def client(self) -> Callable[..., Client]:
        """The factory of workload clients. It takes one unopened system client for each name in `facets`, in order."""

    def generator(self) -> Generator:
        """Return an infinite generator of operations for the main phase, in which faults are injected."""

    def final(self) -> Generator:
        """Return the operations after the last heal, such as final reads. On a healthy cluster it ends by itself."""

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers that decide whether this workload's history is valid."""


WorkloadFactory = Callable[[Mapping[str, Any]], Workload]
"""Makes a workload from the options of a run. It raises UsageError if an option has a wrong value."""


class Traits(NamedTuple):
    """Optional workload metadata, with which a run measures progress and detects lost state; see `traits_of`.

    Attributes:
        stores: the operations whose success leaves state that a fault can destroy. If empty, all operations count.
        untimed: the operations to exclude from latency measurements, because they block or never reach a server.
        canary: a value that must survive faults, for workloads that overwrite their own.
        why_no_canary: the reason, if a workload needs a canary or a kept hold, and has none.
        delay_s: how much longer an operation may fail, because the service holds back what has expired.
        writes: whether a call writes, if its name does not tell. A step of a schedule may wait for such a call.
        only_add: makes clients add new data and touch none of it, until a time in nanoseconds.
        further_delay_s: returns what the final phase must add to `delay_s`, because clients have left long holds open.
        bulk: how the workload stores much data for the fault `grow`.
        each_operation: returns the step of the final phase that tries each operation.
        needs_company: the operations that may get no answer while only one client sends them.
        only_probes: the operations change nothing and are not compared, so few suffice while a fault lasts.
    """

    stores: Sequence[str] = ()
    untimed: Sequence[str] = ()
    canary: Canary | None = None
    why_no_canary: str = ""
    delay_s: float = 0.0
    writes: Callable[[Call], bool] | None = None
    only_add: Callable[[int], None] | None = None
    further_delay_s: Callable[[], float] | None = None
    bulk: Bulk | None = None
    each_operation: Callable[[], Generator] | None = None
    needs_company: Sequence[str] = ()
    only_probes: bool = False

    def is_write(self, call: Call) -> bool:
        """Return whether the success of this call leaves state that a fault can destroy."""
        if self.writes:
            return self.writes(call)
        return call.f in self.stores or not self.stores


def features_in(options: Mapping[str, Any]) -> Features:
    """Return the optional features that the system supports, which `workloads.make` has stored in `options`."""
    features: Features = options.get(FEATURES, FULL)
    return features


def traits_of(workload: Workload) -> Traits:
    """Return a workload's `traits`, or the defaults if it declares none."""
    return getattr(workload, "traits", Traits())


def final_operations(workload: Workload) -> Iterator[Generator]:
    """Yield the steps of the final phase: a change of state that must succeed, and then the workload's `final`.

    A workload gives the change with the optional method `change`, unless its `final` changes state itself.
    """
    if change := getattr(workload, "change", None):
        yield change()
    if each_operation := traits_of(workload).each_operation:
        yield each_operation()
    yield workload.final()


def one_change(workload: Workload) -> Call | None:
    """Return a new call that begins the workload's final change; None if it has none.

    The run sends it to a single node, to see whether that node answers. Any seed will do for that.
    """
    change = getattr(workload, "change", None)
    if not change:
        return None
    only_client = Context(worker=0, process=0, workers=1, clients=1)
    first = change().start(Random(0)).next(only_client)  # noqa: S311
    return first if isinstance(first, Call) and first.f not in traits_of(workload).needs_company else None


def until_changed(key: Any, make: Callable[[Random], Call]) -> Generator:
    """Return the final change of a workload: one client sends new calls from `make` on `key` until one succeeds."""
    return on_keys(lambda: [key], 1, lambda _: until_ok(calls(make)))


def must_recover(workload: Workload) -> list[str]:
    """Return the names of the operations that must succeed again after the last heal."""
    return [f for checker in workload.checkers() if isinstance(checker, Liveness) for f in checker.fs]


def stuck_after_s(workload: Workload) -> float:
    """Return how long an operation must keep failing after the last heal before it can violate liveness."""
    return max((checker.bound_s for checker in workload.checkers() if isinstance(checker, Liveness)), default=STUCK_S)


@runtime_checkable
class Freezable(Protocol):
    """A system's client that runs in a subprocess, which the fault `freeze` can suspend."""

    async def alive(self) -> None:
        """Wait until the client's process is not frozen."""


class FacetClient:
    """The base class of workload clients that wrap one facet: a system's client for one group of operations."""

    def __init__(self, facet: Facet) -> None:
        self._facet = facet

    async def open(self) -> None:
        """Connect the wrapped client to its node."""
        await self._facet.open()

    async def close(self) -> None:
        """Disconnect the wrapped client from its node."""
        await self._facet.close()

    async def reconnect(self) -> None:
        """Close and reopen the wrapped client, which ends any locks or claims that are tied to its connection."""
        await self._facet.close()
        try:
            await self._facet.open()
        except Definite as error:  # the client is useless now, and only an unknown outcome replaces it
            raise Indefinite(error.error) from None

    async def alive(self) -> None:
        """Block while this client's process is frozen by a fault; otherwise return immediately.

        A client waits for this between checking that it holds a lock and acting on it. So it can freeze between the
        two, as a real program can.
        """
        if isinstance(self._facet, Freezable):
            await self._facet.alive()


def require(kept: bool, method: str, returned: Any, rule: str, error: type[ContractError] = ContractError) -> None:
    """Raise `error` unless `kept` is true. Use it for results that reveal a bug in the client, not in the server.

    Args:
        kept: whether the method's result obeys `rule`.
        method: a name such as "register.read".
        returned: the answer, for the message.
        rule: what the method must do.

    Raises:
        ContractError: the answer breaks the rule.
    """
    if not kept:
        raise error(f"{method} of the system returned {returned!r}, which is not a valid result", rule)


def is_same(former: object, current: object) -> bool:
    """Return whether a request about a client's former grant or claim could be taken for one about its current one.

    None and UNNUMBERED mean that the service lacks a field, so they identify nothing.
    """
    # A request may name its grant by any one of these fields, so one equal field is enough.
    names = ("token", "epoch") if isinstance(former, Claim) else ("id", "token", "term")
    pairs = [(getattr(former, name, None), getattr(current, name, None)) for name in names]
    return former == current or any(old == new and old not in (None, UNNUMBERED) for old, new in pairs)


def key_names(options: Mapping[str, Any], prefix: str, name: str = "keys", allowed: Sequence[str] = KEYS) -> list[str]:
    """Return the key names prefix0, prefix1, …, as many as the option `name` asks for.

    Raises:
        UsageError: its value is not allowed.
    """
    count = options.get(name, allowed[0])
    if count not in allowed:
        raise UsageError(f"{name}={count} is not valid", f"choose one of {', '.join(allowed)}")
    return [f"{prefix}{number}" for number in range(int(count))]


def seconds_option(options: Mapping[str, Any], name: str, default_s: float) -> float:
    """Parse an option as a duration in seconds, with `default_s` as its default.

    Raises:
        UsageError: it is not a number between 0.01 and 3600.
    """
    text = options.get(name, default_s)
    try:
        seconds = float(text)
    except (TypeError, ValueError):
        # Out of range, so it gets the same message.
        seconds = 0.0
    if not 0.01 <= seconds <= 3600:
        raise UsageError(
            f"{name}={text} is not a valid duration",
            f"give a number of seconds between 0.01 and 3600, such as {default_s:g}",
        )
    return seconds
