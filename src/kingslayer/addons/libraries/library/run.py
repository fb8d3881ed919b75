"""`Workers`: tests a user's claim, lock or leader functions, from the first call to the verdict."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from pathlib import Path
from pkgutil import resolve_name
from types import ModuleType
from typing import Annotated, cast

from kingslayer.addons.libraries.library.instance import Connect, Refusal, WorkerRecipe
from kingslayer.addons.libraries.library.promises import Promises
from kingslayer.addons.libraries.library.subject import (
    CLAIMS,
    LEADER,
    LOCK,
    READ_WRITE,
    SEMAPHORE,
    Library,
    LibraryKind,
)
from kingslayer.addons.libraries.shared import checks
from kingslayer.addons.libraries.shared.server import Server
from kingslayer.addons.libraries.shared.variation import varied
from kingslayer.api.errors import UsageError
from kingslayer.api.features import Features
from kingslayer.history.verdict import Summary
from kingslayer.options.limits import RUN_S_MAX
from kingslayer.options.option import Option
from kingslayer.primitives.primitive import Primitive


@dataclass(frozen=True)
class Workers:
    """Workers that call your functions at the same time. See docs/addons/libraries.md.

    Each check returns the summary of a valid run. Otherwise it raises AnomalyFound, or Inconclusive if the run proves
    nothing. It raises UsageError for a wrong argument, and ContractError for a mistake in your class.

    Args:
        connect: your class, or a function. It gets a new worker's name, and its address if there is a server. It
            returns an object for this worker alone. It and the object's methods may be plain or async. If there is a
            method `close`, it is called at the end.
        timeout: seconds after which a claim, a lock or a leadership may expire; None if they never do.
        checks_owner: you promise that a worker cannot give back what has expired and now belongs to another one.
        renews: you promise that a lock or a claim renews itself, for as long as no fault hits its worker.
        deadline: seconds for which a leader may go on after another one has started; by default the timeout. Only for
            a library that elects by callbacks.
        refusals: the exceptions by which your methods say no, and nothing has happened: classes, or parts of messages.
        count: number of workers.
        processes: whether each worker has a process of its own, and not only a thread.
        virtual_time: whether the run takes no real time, and repeats exactly for its seed. The library must keep its
            state in memory, and may wait only with asyncio. There can be no processes and no server.
        server: the library's server: its address, or a Server that can also be paused and killed.
        faults: their names, in a list or with commas; or "all", for those that are possible.
        interval: seconds from one fault to the next; by default long enough for a timeout to pass.
        time_limit: seconds for which the workers work: by default 5, and with faults 20 or five timeouts, and
            then until each fault has had its turns.
        patience: seconds that one call may take, and that workers may have to ask for something that is free.
        seed: the random seed of the workers' choices; by default $KINGSLAYER_SEED, or a new one. In real time it does
            not decide who wins a race.
        store: the folder that keeps the runs.
        no_errors: for `check`, you promise that no method raises an error before the first fault.
        without: for `check`, the promises that you withdraw, such as "semaphore.permits under kill".
        features: for `check`, what your "lock", "election" or "tasks" offers and promises besides its methods.
    """

    connect: Connect
    _: KW_ONLY
    timeout: checks.OptionalSeconds = None
    checks_owner: bool = False
    renews: Annotated[bool, Option("Give True or False.")] = False
    deadline: Annotated[float | None, Option("Give a number of seconds.", least=0, most=RUN_S_MAX)] = None
    refusals: Refusal | Sequence[Refusal] = ()
    count: checks.Count = 8
    processes: Annotated[bool, Option("Give True, and their number as count.")] = False
    virtual_time: Annotated[bool, Option("Give True or False.")] = False
    server: str | Server | None = None
    faults: checks.Faults = ()
    interval: checks.OptionalSeconds = None
    time_limit: checks.OptionalSeconds = None
    patience: checks.Seconds = 10.0
    seed: checks.Seed = None
    store: str | Path = "store"
    no_errors: bool = False
    without: Sequence[str] = ()
    features: Mapping[str, Features] | None = None

    def check(self, primitive: Primitive | str) -> Summary:
        """Check the promises of "lock", "election", "tasks", or your own primitive. See docs/guides/extend.md.

        The primitive's operations are the methods. It does one run of life cycles, one of races, and one with
        `faults`, if any. It writes a page of results into the store, and returns the last summary.
        """
        __tracebackhide__ = True
        check = resolve_name("kingslayer.addons.libraries.workers_check:check")  # other checks need no cluster code
        return cast(Summary, check(self, primitive, sys._getframe(1).f_globals))  # noqa: SLF001 - documented

    def __kingslayer_system__(self, module: ModuleType) -> type:
        """Return the System of these workers, for a run that names their variable in `module` as its system."""
        system_in = resolve_name("kingslayer.addons.libraries.recipes.system:system_in")  # as in `check`
        return cast(type, system_in(module, self))

    def check_claims(self) -> Summary:
        """Check that each task is handed out, to one worker at a time, and never after its completion.

        The methods are `submit(task)`, `claim()`, `complete(task)`, and optionally `fail(task)`. A task is a str.
        `claim` returns one, or None.
        """
        __tracebackhide__ = True
        return self._check(CLAIMS)

    def check_lock(self) -> Summary:
        """Check that one worker at a time has the lock, and that somebody gets it when it is free.

        The methods are `acquire()`, which returns whether the worker got the lock, and `release()`.
        """
        __tracebackhide__ = True
        return self._check(LOCK)

    def check_semaphore(self, permits: int) -> Summary:
        """Check that at most `permits` workers hold the semaphore at once, and that no permit is lost.

        The methods are those of `check_lock`. There must be more workers than permits.
        """
        __tracebackhide__ = True
        return self._check(SEMAPHORE, permits)

    def check_read_write_lock(self) -> Summary:
        """Check that a writer holds the lock alone, and that a writer gets it when it is free.

        The methods are `acquire_read()` and `acquire_write()`, which return whether the worker got the lock, and
        `release()`, which gives back what it got last.
        """
        __tracebackhide__ = True
        return self._check(READ_WRITE, None)

    def check_leader(self) -> Summary:
        """Check that one worker at a time is told that it leads, and that each leader gets a successor.

        The methods are `leader()`, and optionally `resign()`. `leader` tries to become the leader or to renew the
        leadership, and returns the leader's name, or None.

        For a library that elects by callbacks, `campaign(started, stopped)` takes the place of `leader`. It starts or
        runs the election, and lets the library call `started()` when the worker leads, and `stopped()` when it no
        longer does.
        """
        __tracebackhide__ = True
        return self._check(LEADER)

    @property
    def _name(self) -> str:
        connect = self.connect.func if isinstance(self.connect, partial) else self.connect
        return getattr(connect, "__name__", type(connect).__name__).strip("<>")

    @property
    def _refusals(self) -> tuple[Refusal, ...]:
        return (
            tuple(self.refusals) if isinstance(self.refusals, list | tuple | set) else (cast(Refusal, self.refusals),)
        )

    def _check(self, kind: LibraryKind, permits: int | None = 1) -> Summary:
        __tracebackhide__ = True
        return checks.complete(lambda: self._subject(kind, permits), depth=2)

    def _subject(self, kind: LibraryKind, permits: int | None = 1) -> tuple[Library, Path]:
        """Validate the arguments, and return the run's subject and its store."""
        self._require_usable()
        if self.no_errors or self.without or self.features:
            raise UsageError("features, no_errors and without work only with check(primitive)")
        values = checks.read_arguments(self)
        if kind is SEMAPHORE and not (type(permits) is int and 0 < permits < values["count"]):
            raise UsageError(
                f"permits={permits!r} is not valid: give a whole number that is at least 1 and less than the number "
                f"of workers (count={self.count})"
            )

        timeout_s = values.get("timeout")
        default_time_limit_s = max(20.0, 5 * (timeout_s or 0)) if values["faults"] else 5.0
        given_config = checks.config_of("library", self._name, kind.name, values, default_time_limit_s)
        config, store = varied(given_config, self.store)
        if self.renews and not (timeout_s and kind in (LOCK, CLAIMS)):
            raise UsageError(
                "renews=True works only with check_lock and check_claims, and only if you also set timeout to the "
                "length of a lease in seconds"
            )

        promises = Promises(
            timeout_s,
            bool(self.checks_owner),
            config.time_limit_s,
            values["patience"],
            values.get("deadline"),
            self.renews,
            permits,
        )
        server = None if self.server is None else Server.of(self.server)
        recipe = WorkerRecipe(self.connect, self._refusals, values["virtual_time"])
        is_unchanged_by_environment = config is given_config
        may_extend_time_limit = self.time_limit is None and is_unchanged_by_environment
        return Library(recipe, kind, config, promises, self.processes, server, may_extend_time_limit), Path(store)

    def _require_usable(self) -> None:
        if not callable(self.connect):
            raise UsageError(f"Workers() got an instance of {self._name}: pass the class itself, or a factory function")
        if self.virtual_time and (self.processes or self.server is not None):
            raise UsageError(
                "virtual_time=True cannot be used with processes or a server, because they run in real time"
            )
        for refusal in self._refusals:
            is_valid = (
                issubclass(refusal, Exception) if isinstance(refusal, type) else isinstance(refusal, str) and refusal
            )
            if not is_valid:
                raise UsageError(
                    f"{refusal!r} is not valid in refusals: give exception classes, or parts of their messages"
                )


def name_of(workers: Workers) -> str:
    """Return the name of the user's class."""
    return workers._name  # noqa: SLF001 - the class is public, and this is not


def recipe_of(workers: Workers) -> WorkerRecipe:
    """Return how instances are made in real time. Raise UsageError if an argument is wrong."""
    workers._require_usable()  # noqa: SLF001 - as above
    return WorkerRecipe(workers.connect, workers._refusals)  # noqa: SLF001 - as above


def library_of(workers: Workers, kind: LibraryKind, permits: int = 1) -> tuple[Library, Path]:
    """Return the subject of a check and its store, for a caller that does the run itself."""
    return workers._subject(kind, permits)  # noqa: SLF001 - the class is public, and its subject is not
