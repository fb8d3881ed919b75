"""A user's claim, lock or leader functions as the subject of a run."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from random import Random
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.addons.libraries.checkers.renewals import LONG_TIMEOUTS
from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.addons.libraries.library.client import FunctionClient, Shared
from kingslayer.addons.libraries.library.criteria import criteria, reach
from kingslayer.addons.libraries.library.instance import CAMPAIGN, MISTAKES, WorkerRecipe
from kingslayer.addons.libraries.library.outages import Outages
from kingslayer.addons.libraries.library.processes import forking
from kingslayer.addons.libraries.library.programs import WorkerCommand, launching
from kingslayer.addons.libraries.library.promises import OVERLAP_S, Promises
from kingslayer.addons.libraries.library.real_clocks import refusing_real_clocks
from kingslayer.addons.libraries.library.slots import Slot, WorkerStarter
from kingslayer.addons.libraries.library.work import WorkerScripts, newcomers
from kingslayer.addons.libraries.shared.checks import current_test
from kingslayer.addons.libraries.shared.faults import chosen, planned, traffic_of, worker_faults
from kingslayer.addons.libraries.shared.scripts import ScriptPerWorker
from kingslayer.addons.libraries.shared.served import FolderOf, Served, nemesis_of, server_faults, serving
from kingslayer.addons.libraries.shared.server import Server
from kingslayer.addons.libraries.shared.server_cluster import cluster_of
from kingslayer.addons.libraries.shared.traps import Handovers
from kingslayer.api.errors import ContractError, OpError, UsageError, describe
from kingslayer.api.nodes import Role
from kingslayer.generator import Generator
from kingslayer.generator.script import Script
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.runner import Job, Run, Started, Subject
from kingslayer.harness.run.signals.hooks import END_S, TookTooLong, limited
from kingslayer.harness.run.signals.interrupt import unless
from kingslayer.harness.run.worker import Drive
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import NEVER_HIT, RUN
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import family
from kingslayer.nemesis.roles import CANCEL, KILL_SERVER
from kingslayer.nemesis.workers import WorkerGroup
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.platforms.needs import require_linux

INTERVAL_MIN_S: Final = 1.0
CLUSTER_INTERVAL_S: Final = 6.0
"""The least one if the server is a cluster: a failover and a restart must fit in."""
RETRY_S: Final = 0.2
RECORD_LOCK: Final = "this looks like a POSIX record lock, which does not separate threads: give processes=True"


class LibraryKind(NamedTuple):
    """A kind of library: the script of each worker, and the methods that the user's class must and may have."""

    name: str
    steps: Callable[[WorkerScripts, str, Random], Script]
    required: Sequence[str]
    optional: Sequence[str] = ()


CLAIMS: Final = LibraryKind("claims", WorkerScripts.claims, ("submit", "claim", "complete"), ("fail",))
LOCK: Final = LibraryKind("lock", WorkerScripts.lock, ("acquire", "release"))
SEMAPHORE: Final = LOCK._replace(name="semaphore", steps=WorkerScripts.semaphore)
READ_WRITE: Final = LibraryKind("read-write", WorkerScripts.lock, ("acquire_read", "acquire_write", "release"))
LEADER: Final = LibraryKind("leader", WorkerScripts.leader, ("leader",), ("resign",))
ELECTOR: Final = LibraryKind("leader", WorkerScripts.elector, (CAMPAIGN,), ("resign",))


@dataclass
class Library(Subject):
    """Workers, each with its own object of the user's class. Their slots are the nodes.

    Args:
        recipe: makes the objects.
        checked: what the user asked to check.
        config: its `nemesis` has the user's names of faults. Its `interval_s` is 0 if the user gave none.
        promises: the guarantees that the user declared for the library.
        in_processes: whether each worker has a process.
        server: the library's server; None if there is none.
        may_go_on: whether the time limit grows until each fault has had its turns.
    """

    recipe: WorkerRecipe
    checked: LibraryKind
    config: RunConfig
    promises: Promises
    in_processes: bool = False
    server: Server | None = None
    may_go_on: bool = False
    has_workers = True

    def __post_init__(self) -> None:
        if self.in_processes:
            require_linux("a worker in a process of its own")
        self.test = current_test()
        self._cluster = cluster_of(self.server, self.config.seed)

    def new_loop(self) -> asyncio.AbstractEventLoop:
        """Return the simulator's event loop if time is virtual."""
        if not self.recipe.is_virtual:
            return super().new_loop()
        from kingslayer.clusters.backends.simulated.loop import SimulatedLoop

        return SimulatedLoop(self.config.seed)

    def name(self) -> str:
        """Return the name of the class, and what is checked."""
        return f"{self.config.system}-{self.checked.name}"

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Start the slots, find out which methods the class has, and plan the faults."""
        names = [f"w{number + 1}" for number in range(self.config.concurrency)]
        board = ScriptBoard(str(self.config.seed) if self.recipe.is_virtual else secrets.token_hex(3))
        async with AsyncExitStack() as stack:  # it unwinds in reverse, so the server outlives the workers
            workers = WorkerGroup[Slot](lambda: board.holder, spared=lambda: board.spared)
            server = None
            if self.recipe.is_virtual:
                stack.enter_context(refusing_real_clocks(run.stop.fail))
            if self.server is not None:
                serve = serving(self.server, names, FolderOf(run), self._cluster)
                server = await unless(run.stop, stack.enter_async_context(serve))
                workers.relays = server.relays

            starter = await stack.enter_async_context(self._starting(run, server))
            # Only workers without a server pass a lock on directly. A server's handover is an ordinary answer.
            handovers = None if server else Handovers()
            for name in names:
                workers.nodes[name] = Slot(
                    name, server.address(name) if server else None, self.recipe, starter, handovers
                )
                stack.push_async_callback(workers.nodes[name].close)

            available_methods = await unless(run.stop, self._await_methods(workers.nodes[names[0]], board))
            methods = self._accept(available_methods)
            self._plan(workers, methods)
            # An elector has lost its leadership as soon as another slot is the holder.
            workers.loss_of = (
                board.loss_of if self.checked is not ELECTOR else lambda slot: lambda: board.holder != slot
            )
            await unless(run.stop, _prepare(workers, starter))

            run.recorder.methods = {"lead": self.checked.required[0]}  # the first use of the recorder starts the clock
            faults = nemesis_of(workers, server)
            timeout_s = self.promises.tested_timeout_s
            keeps_after_cancel = cycle(run.random.sample([False, True], 2))
            traffic = traffic_of(self.schedule, server.relays if server else {})
            watched = self._watched(methods)
            self._shared = Shared(
                workers,
                server,
                board,
                faults,
                self.schedule,
                run.recorder,
                methods,
                timeout_s,
                keeps_after_cancel,
                traffic,
                watched,
            )
            yield Started(
                dict.fromkeys(names, "a worker"),
                faults if self.schedule.steps else None,
                versions=self._cluster.versions if self._cluster else {},
                settings=msgspec.to_builtins(self.promises),
            )

    def _starting(self, run: Run, server: Served | None) -> AbstractAsyncContextManager[WorkerStarter | None]:
        """Return the context that provides the workers' processes. It yields None if workers share this process."""
        if isinstance(self.recipe.connect, WorkerCommand):
            return launching(self.recipe.connect, self.promises, run, server.relays if server else {})
        return forking(self.config.system, self.recipe) if self.in_processes else nullcontext()

    async def _await_methods(self, slot: Slot, board: ScriptBoard) -> Mapping[str, bool]:
        """Return the methods of the user's class, each with whether it is async.

        Retry if this run has started the server, which may listen and still refuse its clients for a while.
        """
        if isinstance(self.recipe.connect, WorkerCommand):
            return self.recipe.connect.methods
        end_s = time.monotonic() + (self.promises.patience if self.server and self.server.command else 0)
        while True:
            try:
                return await self._find_methods(slot, board)
            except ContractError as error:
                if time.monotonic() >= end_s or isinstance(error.__cause__, MISTAKES):
                    raise
            await asyncio.sleep(RETRY_S)

    async def _find_methods(self, slot: Slot, board: ScriptBoard) -> Mapping[str, bool]:
        """Make one object before all others. Return its methods, each with whether it is async."""
        worker = await slot.take()
        arguments = [board.new_name("w0"), *filter(None, [slot.address])]
        try:
            return await limited(self.promises.patience, worker.open, *arguments)
        except Exception as error:
            error_text = error.error if isinstance(error, OpError) else describe(error)
            what = error if isinstance(error, TookTooLong) else f"raised {error_text}"
            raise ContractError(f"{self._call_of_class} {what}") from error
        finally:
            with suppress(TookTooLong, OpError):
                await limited(END_S, worker.close)
            slot.leave(worker)

    @property
    def _call_of_class(self) -> str:
        return f"{self.config.system}(worker{'' if self.server is None else ', address'})"

    def _accept(self, available: Mapping[str, bool]) -> dict[str, bool]:
        """Decide whether the class elects by callbacks. Return the methods that the run will call.

        Raises:
            ContractError, UsageError: the class does not fit the check.
        """
        name = self.config.system
        promises = self.promises
        if self.checked is LEADER and CAMPAIGN in available and "leader" not in available:
            is_async = available[CAMPAIGN]
            can_be_stopped = is_async or "close" in available or self.in_processes
            if not can_be_stopped:
                raise UsageError(
                    f"kingslayer cannot stop {name}.campaign while it blocks a thread: pass processes=True, or add a "
                    "close() method that makes it return"
                )
            deadline_s = (promises.timeout or 0.0) if promises.deadline is None else promises.deadline
            self.checked = ELECTOR
            self.promises = replace(promises, deadline=deadline_s)
        elif promises.deadline is not None:
            raise UsageError(
                "the argument `deadline` applies only to a leader election class with a campaign() "
                "method: use `timeout` instead"
            )

        kind = self.checked
        if missing := [method for method in kind.required if method not in available]:
            lacks = "leader or campaign" if kind is LEADER else ", ".join(missing)
            raise ContractError(f"{self._call_of_class} returned an object that lacks a required method: {lacks}")
        return {method: available[method] for method in (*kind.required, *kind.optional) if method in available}

    def _plan(self, workers: WorkerGroup[Slot], methods: Mapping[str, bool]) -> None:
        """Plan the faults, and derive the interval, a call's timeout and the workers' waits from the promises."""
        promises = self.promises
        has_calls = self.checked is not ELECTOR
        has_async_calls = has_calls and any(methods.values())
        why_impossible = worker_faults(self.in_processes, has_async_calls) | server_faults(self.server)
        families = chosen(self.config.nemesis, why_impossible)

        min_interval_s = CLUSTER_INTERVAL_S if self._cluster else INTERVAL_MIN_S
        interval_s = self.config.interval_s or round(max(min_interval_s, 2 * promises.loss_s), 3)
        workers.loss_s = promises.overtime_s
        workers.overlap_s = 0.0 if promises.deadline is None else promises.deadline + OVERLAP_S
        long_hold_s = LONG_TIMEOUTS * (promises.timeout or 0) if promises.renews else 0
        op_timeout_s = max(  # a call outlasts its pause, and another worker's long hold
            promises.patience + long_hold_s,
            interval_s + workers.loss_s if "pause-worker" in families else 0,
        )

        self.config = replace(self.config, nemesis=tuple(families), interval_s=interval_s, op_timeout_s=op_timeout_s)
        self.config, self.schedule = planned(
            self.config,
            [*workers.nodes],
            promises.loss_s,
            may_go_on=self.may_go_on,
            has_points=has_calls,
            has_sites=has_calls,
            server=self.server,
        )
        self.promises = replace(promises, time_limit=self.config.time_limit_s)
        workers.pause_s = min(promises.loss_s, interval_s)
        workers.reach_s = 1 + (promises.tested_timeout_s or promises.longest_hold_s) if has_calls else 0.0

    def _cancels(self) -> set[bool]:
        """Return a set with True if a planned fault cancels calls, and False if one hits calls in another way."""
        kinds = {step.kind for step in self.schedule.steps} if self.checked is not ELECTOR else set()
        return {kind == CANCEL for kind in kinds if family(kind).role is Role.WORKER}

    def _watched(self, methods: Mapping[str, bool]) -> list[str]:
        """Return the methods whose calls a planned fault can hit. Only async calls can be cancelled."""
        return [
            name for name, is_async in methods.items() if any(is_async or not cancels for cancels in self._cancels())
        ]

    async def prepare(self, run: Run) -> Sequence[Job]:
        """Return the background coroutines that notice a crash of the server, and its outages."""
        if (server := self._shared.server) is None:
            return []
        self._outages = Outages(server.serves, self._shared.board, run.recorder)
        return [server.lost(), self._outages.watch()]

    def client(self, node: str) -> FunctionClient:
        """Return a new worker for a slot."""
        return self._shared.kept.pop(node, None) or FunctionClient(self._shared, self._shared.workers.nodes[node])

    def generator(self, run: Run) -> Generator:
        """Return the script of each slot."""
        shared = self._shared
        slots = [*self._shared.workers.nodes]
        work = WorkerScripts(
            shared.board,
            shared.methods,
            self.promises,
            now_s=lambda: run.recorder.now_ns() / 1e9,
            next_fault_s=partial(shared.faults.next_s, self.schedule),
            has_links=shared.server is not None,
            absent=newcomers(slots),
            kills_s=[step.start_s for step in self.schedule.steps if step.kind == KILL_SERVER],
            is_paused=lambda: any(slot.is_paused for slot in shared.workers.nodes.values()),
            is_cut_off=lambda: any(call.value["kind"] != CANCEL for call in shared.faults.active()),
            awaits_rare_site=lambda: stop if (stop := shared.workers.breakpoint) and stop.is_rare else None,
            leads=(lambda slot: shared.workers.nodes[slot].leads)
            if isinstance(self.recipe.connect, WorkerCommand)
            else None,
        )
        return ScriptPerWorker(slots, partial(work.start, self.checked.steps))

    async def finish(self, run: Run, drive: Drive) -> None:
        """Poll the server once more, record the sites that no fault has hit, and close the kept objects."""
        if self._shared.server and not run.stop.is_set():
            await self._outages.look()
        self.schedule = self._shared.faults.followed(self.schedule)
        if sites := self._shared.workers.sites.never_hit(self._cancels()):
            run.recorder.record(RUN, "info", NEVER_HIT, None, None, sites)
        for client in self._shared.kept.values():
            with suppress(TookTooLong):
                await limited(END_S, client.close)

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the checkers of exclusion and of progress."""
        return criteria(record)

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """If there are anomalies, drop complaints about too little evidence, and say if threads may be the cause."""
        if not summary.anomalies:
            return summary
        unreached = reach(self.promises).check(history).reasons
        summary = replace(summary, reasons=tuple(reason for reason in summary.reasons if reason not in unreached))
        if self._shared.board.has_record_lock:
            summary = replace(summary, reasons=(*summary.reasons, RECORD_LOCK))
        return summary.with_problems(
            problem for problem in summary.problems if problem.cause is not Cause.TOO_FEW_OPERATIONS
        )


async def _prepare(workers: WorkerGroup[Slot], starter: WorkerStarter | None) -> None:
    """Start the processes of all slots, so that their imports take nothing from the time limit."""
    await asyncio.gather(*(slot.prepare() for slot in workers.nodes.values()))
    if starter is not None:
        await starter.ready()
