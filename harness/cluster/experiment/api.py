"""What a test can do in the block of the fixture `experiment`: faults, requests, steps and waits."""

from __future__ import annotations

import asyncio
import linecache
import re
import sys
import traceback
import warnings
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import permutations
from pathlib import Path
from random import Random
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Generic, ParamSpec, Self, TypeVar, cast

from kingslayer.api.errors import FaultError, ImpossibleFault, UsageError
from kingslayer.api.own_faults import OwnFault
from kingslayer.harness.cluster.experiment.channel import Channels
from kingslayer.harness.cluster.experiment.conditions import Outcome, outcome_of
from kingslayer.harness.cluster.experiment.failpoints import Injection
from kingslayer.harness.cluster.experiment.finishing import finish
from kingslayer.harness.cluster.experiment.loops import Wait
from kingslayer.harness.cluster.experiment.operator import Operator, TimedOut
from kingslayer.harness.cluster.experiment.patience import WITHIN_S
from kingslayer.harness.cluster.experiment.pending import Pending
from kingslayer.harness.cluster.experiment.restoring import Backup, Restoring
from kingslayer.harness.cluster.experiment.source import ARMED_MAX, Done
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.cluster.experiment.targets import (
    Names,
    fault_params,
    partition_params,
    why_astray,
)
from kingslayer.harness.cluster.experiment.watching import leader_among
from kingslayer.harness.cluster.own_faults import add_to_test
from kingslayer.harness.run.own_checks import first_lines
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.interrupt import Interrupted, unless
from kingslayer.history.effects import GROW
from kingslayer.history.history import UNPROVEN
from kingslayer.history.op import ASSERT, TEST, EventType
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import family
from kingslayer.nemesis.groups import check_machines
from kingslayer.nemesis.own.fault import NO_PROOF
from kingslayer.nemesis.points import ANY_SITE, PointParams
from kingslayer.units import SECOND_NS
from kingslayer.workloads.requests.base import Answer, Requests

T = TypeVar("T")
P = ParamSpec("P")
if TYPE_CHECKING:  # with the default, a test may write a plain `Experiment`. Python has defaults only from 3.13 on
    import typing_extensions

    ClientT = typing_extensions.TypeVar("ClientT", default=Any, covariant=True)
else:
    ClientT = TypeVar("ClientT", covariant=True)

POLL_S: Final = 0.1
ASKING_S: Final = 3.0
"""How long one question after the block is repeated. The cluster has recovered by then."""
LOAD_AFTER_S: Final = 1.5
"""How long the load runs after a block without load. The checkers need some of each operation for a verdict."""


class RunEnded(Exception):
    """The run has stopped, because it has failed or was interrupted. Its verdict says why."""


class ActiveFault:
    """A fault that is injected and verified. `heal`, or the end of its `with` block, ends it.

    Attributes:
        evidence: what was measured.
    """

    def __init__(self, evidence: Any, end: Callable[[BaseException | None], None]) -> None:
        self.evidence = evidence
        self._end = end

    def heal(self) -> None:
        """End the fault, and verify that. A second call does nothing."""
        __tracebackhide__ = True
        self._end(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: TracebackType | None) -> None:
        __tracebackhide__ = True
        self._end(error)


class ArmedFault:
    """A fault that waits at its failpoint. The end of its `with` block waits until it has struck, and heals it."""

    def __init__(self, wait: Callable[[], ActiveFault], end: Callable[[BaseException | None], None]) -> None:
        self._wait = wait
        self._end = end

    def wait(self) -> ActiveFault:
        """Wait until it has struck, or raise FaultError."""
        __tracebackhide__ = True
        return self._wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: TracebackType | None) -> None:
        __tracebackhide__ = True
        self._end(error)


class Experiment(Operator, Generic[ClientT]):
    """A running cluster under a light load. Whatever a test does to it is recorded, and judged at the end.

    A fault begins when its method is called. It ends with its `with` block, with its `heal()`, or with the experiment.
    An operator's step, such as `down`, lasts.
    """

    def __init__(
        self, run: Run, subject: ExperimentSubject, wait: Wait, is_failure: Callable[[BaseException], bool]
    ) -> None:
        super().__init__(run, subject)
        self._run = run
        self._in_loop = wait
        self._is_failure = is_failure
        self._random = Random(f"experiment-{subject.config.seed}")  # noqa: S311 - reproducible, not secret
        self._channels = Channels(run, subject, self._wait)
        self._patience = self._channels.patience
        self._pending: list[Pending] = []
        self._overdue: list[int] = []
        self._armed: dict[int, Injection] = {}
        self._restoring = Restoring(subject, run.recorder)
        self._is_over = False

    def __repr__(self) -> str:
        return "<run>"

    # Faults

    def partition(
        self, *nodes: Names, others: Names = (), links: Iterable[tuple[str, str]] = (), heal: str = "quick"
    ) -> ActiveFault:
        """Drop all packets on some links between servers. Clients still reach every node.

        - `partition("n1")` cuts a node, or a member of a store, off from all other machines.
        - `partition("n1", "n2")` cuts the links among these.
        - `partition("n1", others=["n2", "db"])` cuts the links between these and the others.
        - `partition(["n1", "n2"], ["n3"])` cuts the links between the sides. One side alone is cut off from the rest.
        - `partition(links=[("n1", "n2")])` drops only what n1 sends to n2.

        Args:
            heal: "quick" resets the servers' connections, and "natural" leaves them to TCP.
        """
        __tracebackhide__ = True
        machines = self._machines
        cut = [link for ends in links for link in self._links(*ends)]
        has_sides = any(not isinstance(name, str) or name in machines.stores for name in nodes)
        if has_sides and not others:
            sides = [machines.named(side) for side in nodes]
            if len(sides) == 1:
                sides.append([name for name in machines.all if name not in sides[0]])
            for sources, targets in permutations(sides, 2):
                cut += self._links(sources, targets)
            nodes = ()
        params = partition_params(machines.named(*nodes), machines.named(others), cut, machines)
        return self._inject("partition", params | {"heal": heal})

    def pause(self, *nodes: Names) -> ActiveFault:
        """Freeze the servers with SIGSTOP."""
        __tracebackhide__ = True
        return self.fault("pause", *self._some(nodes))

    def kill(self, *nodes: Names) -> ActiveFault:
        """Kill the servers with SIGKILL. The heal starts them again."""
        __tracebackhide__ = True
        return self.fault("kill", *self._some(nodes))

    def clock(self, *nodes: Names, offset_s: float = 3600) -> ActiveFault:
        """Set the time of day ahead, or back if `offset_s` is negative."""
        __tracebackhide__ = True
        return self.fault("clock", *self._some(nodes), shape="offset", offset_ms=round(1000 * offset_s))

    def fault(self, kind: str | OwnFault, /, *nodes: Names, **params: Any) -> ActiveFault:
        """Inject any fault of `kingslayer nemeses`, or one of your own, with the parameters of a schedule.

        Without parameters, they are drawn from the seed. `kind` is a name, or a function that `fault` decorates.

        Raises:
            UsageError: the fault is unknown, wrong, or impossible here.
            FaultError: it did not take effect.
        """
        __tracebackhide__ = True
        if isinstance(kind, OwnFault):
            add_to_test(kind)
            kind = kind.name
        elif not isinstance(kind, str):
            raise UsageError(f"{kind!r} is not a fault", "give a name, or decorate the function with @kingslayer.fault")
        if kind == OPERATE:
            raise UsageError(f"a test has a method for each step of {kind}", "use down, up, remove, add or move")
        hit = self._machines.named(*nodes)
        if family(kind).disturbs_servers and kind != "move":
            self._require_servers(hit)
        return self._inject(kind, fault_params(kind, hit, params, self._machines, self._random, self._cluster.serving))

    def arm(self, kind: str, /, *nodes: Names, within_s: float = WITHIN_S, **params: Any) -> ArmedFault:
        """Like `fault` for `crash-point` and `function-point`, but return as soon as the failpoint is armed."""
        __tracebackhide__ = True
        if not issubclass(family(kind).params, PointParams):
            raise UsageError(f"the fault {kind} has no failpoint", "arm crash-point or function-point, or use `fault`")
        if sum(not injection.done.done() for injection in self._armed.values()) >= ARMED_MAX:
            raise UsageError(f"{ARMED_MAX} faults are armed already", "`wait` for one of them first")

        # A fault that chooses its own site arms one after the other, so the test's request could slip past.
        given = {"site": ANY_SITE, "within_s": within_s} | params
        hit = self._machines.named(*self._some(nodes))
        all_params = fault_params(kind, hit, given, self._machines, self._random, self._cluster.serving)
        self._check(kind, all_params)
        number = self._source.next_number()
        injection = self._wait(self._once_armed(number, kind, all_params))

        def wait() -> ActiveFault:
            __tracebackhide__ = True
            self._armed.pop(number, None)
            return self._struck(number, kind, all_params, self._wait(injection.result()))

        if injection.fault is None:
            wait()  # it may have failed
        else:
            self._armed[number] = injection
        return ArmedFault(wait, partial(self._leave, number))

    def heal(self) -> None:
        """Heal all active faults, the latest first. Then add the removed nodes, unless they are down on purpose."""
        __tracebackhide__ = True
        self._heal_faults()
        self._add_removed()

    @contextmanager
    def backing_up(self) -> Iterator[Backup]:
        """Say that the steps in the `with` block take a backup. It must contain what was acknowledged before them."""
        __tracebackhide__ = True
        backup = self._wait(self._restoring.begin_backup())
        try:
            yield backup
        except BaseException as error:
            if not self._run.stop.is_set():
                self._in_loop(self._restoring.end_backup(backup, error))
            raise
        self._wait(self._restoring.end_backup(backup, None))

    @contextmanager
    def restoring(self, backup: Backup | None = None) -> Iterator[None]:
        """Say that the steps in the `with` block take the data back to a backup. Before and after it, all is judged.

        Args:
            backup: what `backing_up` gave. Without it, the run has no verdict unless a read shows restored data.
        """
        __tracebackhide__ = True
        self._wait(self._restoring.begin(backup))
        try:
            yield
        except BaseException as error:
            if not self._run.stop.is_set():
                self._in_loop(self._restoring.fail(error))
            raise
        self._wait(self._restoring.finish())

    def rounds(self, count: int) -> Iterator[int]:
        """Yield 1 to `count`, to repeat some steps for a race. Between two rounds, heal and `wait_for_recovery`."""
        for number in range(1, count + 1):
            yield number
            if number < count:
                self.heal()
                self.wait_for_recovery()

    # Requests

    def client(self, node: str, *, through: object = None, timeout_s: float | None = None) -> ClientT:
        """Return a new client at a node, with the operations of the workload's primitive. Each returns an Answer.

        Args:
            through: your own client, as an object with those operations. They may be plain or async functions.
            timeout_s: after this time, the outcome of a request is unknown. By default it is 30 s. It is
                `op_timeout` under a fault, in `eventually`, and for a request that waits for another client's hold.
        """
        __tracebackhide__ = True
        if node not in self._cluster.names:
            raise UsageError(f"there is no node {node!r}", f"choose from {', '.join(self._cluster.names)}")
        return cast(ClientT, self._wait(self._channels.new_client(node, through, timeout_s)))

    def start(self, request: Callable[P, Answer], /, *arguments: P.args, **named: P.kwargs) -> Pending:
        """Send a client's request without waiting for its answer: `run.start(client.acquire, "door", ttl_s=5)`."""
        __tracebackhide__ = True
        self._pending.append(Pending(partial(request, *arguments, **named), self._wait))
        return self._pending[-1]

    def address(self, node: str) -> str:
        """Return the IP address of a node, of a member of a store, or of a store with one address."""
        __tracebackhide__ = True
        self._machines.named(node)
        machines = self._cluster.machines
        if node not in machines:
            raise UsageError(f"{node} has several addresses", f"ask for one of {', '.join(self._machines.named(node))}")
        return machines[node].ip

    def others(self, *nodes: Names) -> list[str]:
        """Return the members that should run, without these."""
        named = self._machines.named(*nodes)
        return [name for name in self._cluster.serving if name not in named]

    # Waits

    def leader(self, *, but: Names = (), of: str = "", within_s: float = WITHIN_S) -> str:
        """Wait until a node leads that is not in `but`, and return it. `of` names a store, whose leader is meant."""
        __tracebackhide__ = True
        excluded = self._machines.named(but)
        if of and of not in self._machines.stores:
            raise UsageError(f"there is no store {of!r}", f"choose from {', '.join(self._machines.stores) or 'none'}")
        what = f"a leader{f' of {of}' if of else ''}{' other than ' if excluded else ''}{', '.join(excluded)}"
        store = self._machines.stores.get(of)
        return self._poll(lambda: self._wait(leader_among(self._cluster, excluded, store)), what, within_s)

    def wait_for_log(self, pattern: str, *nodes: Names, within_s: float = WITHIN_S) -> str:
        """Wait for a line that matches a regular expression, on these machines or on any node. Return the line.

        Only lines count that came after the latest fault or heal began. `log` has the earlier ones.
        """
        __tracebackhide__ = True
        try:
            compiled = re.compile(pattern)
        except re.error as error:
            raise UsageError(f"{pattern!r} is not a valid regular expression: {error}") from None
        names = self._machines.named(*nodes) or self._cluster.names
        what = f"a line with {pattern!r} in the log of {' or '.join(names)}"
        return self._poll(lambda: self._wait(self._logs.search(compiled, names)), what, within_s)

    def log(self, node: str) -> str:
        """Return what a machine's server has logged so far."""
        __tracebackhide__ = True
        return self._wait(self._logs.text(self._machines.named(node)))

    def eventually(self, condition: Callable[[], T], within_s: float = WITHIN_S) -> T:
        """Call a function until its result is true and none of its assertions fails. Return that result.

        A function that only asserts, and has no `return` with a value, is called until its assertions hold.
        """
        __tracebackhide__ = True
        outcome = outcome_of(condition)

        def attempt() -> tuple[list[T] | None, str]:
            try:
                with self._patience.polling():
                    result = condition()
            except AssertionError as error:
                return None, str(error) or "a failed assertion"
            if outcome is Outcome.NOTHING:
                raise UsageError(
                    "the function that `eventually` got has neither an `assert` nor a `return` with a value",
                    "return what you wait for, or end the function with `return True`",
                )
            is_met = bool(result) or outcome is Outcome.ASSERTIONS
            return [result] if is_met else None, repr(result)  # in a list, None counts as a result

        (result,) = self._poll(attempt, "a condition", within_s)
        return result

    def wait_for_recovery(self) -> None:
        """Wait until restarted servers serve, and the load has stored something new. Heal the faults first."""
        __tracebackhide__ = True
        self._wait(self._await_recovery())

    def sleep(self, seconds: float) -> None:
        """Let time pass. Unlike `time.sleep`, this also works in a simulation."""
        __tracebackhide__ = True
        self._wait(asyncio.sleep(seconds))

    @property
    def now_s(self) -> float:
        """The time of the history, in seconds."""
        return self._wait(self._now_ns()) / SECOND_NS

    # What running.py calls. These names are private, so that an editor does not offer them to a test.

    def _begin(self, *, has_load: bool) -> None:
        """Without load, stop its clients until the test ends. Then note where the logs end."""
        if not has_load:  # a request that is still open could flush what the test means to lose
            self._wait(self._source.pace.stop_clients(TEST, WITHIN_S))
        self._wait(self._logs.mark())

    def _record_failure(self, failure: BaseException) -> None:
        """Record a failed assertion at this moment."""
        self._in_loop(self._record_assertion(failure))

    def _call_off_failpoints(self) -> None:
        """Wait no longer for the armed faults, because the test will not send their requests."""
        for injection in self._armed.values():
            injection.call_off()

    def _end(self) -> None:
        """Heal all faults, and let the run go on to its final operations."""
        try:
            self._heal_faults()
            self._finish_step()
            for pending in self._pending:
                pending.answer()
            if self._source.families:
                self.wait_for_recovery()
                self._compare_members()
            finish(self._channels.memory, self._last_client, self._start_early, self._until_answered)
            if TEST in self._cluster.traffic.stops:
                self._cluster.traffic.stops.discard(TEST)
                self.sleep(LOAD_AFTER_S)
        finally:
            self._cluster.traffic.stops.discard(TEST)
            self._in_loop(self._end_source())
            self._is_over = True

    def _abandon(self) -> None:
        """Refuse further calls, because the run is stopped."""
        self._is_over = True

    def _start_early(self, request: Callable[[], Answer]) -> Callable[[], Answer]:
        """Send a request, give it time to arrive, and return the function that waits for its answer."""
        pending = self.start(request)
        self.sleep(POLL_S)
        return pending.answer

    def _until_answered(self, request: Callable[[], Answer], is_final: Callable[[Answer], bool]) -> Answer:
        """Send a request again and again, until an answer is final or ASKING_S have passed."""
        end_s = self.now_s + ASKING_S
        with self._patience.polling():
            while not is_final(answer := request()) and self.now_s < end_s:
                self.sleep(POLL_S)
        return answer

    def _last_client(self) -> Requests:
        node = self._wait(self._cluster.leader()) if self._cluster.has_status else None
        return cast(Requests, self.client(node or (self._cluster.serving or self.nodes)[0]))

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        __tracebackhide__ = True
        if self._is_over:
            work.close()
            raise UsageError("the experiment has ended", "use it only inside its `with` block")
        overdue, self._overdue = self._overdue, []
        try:
            for number in overdue:
                self._heal(number)
        except BaseException:
            work.close()
            raise

        try:
            return self._in_loop(unless(self._run.stop, work))
        except Interrupted:
            raise RunEnded(str(self._run.stop.error or "the run was stopped")) from None

    def _poll(self, attempt: Callable[[], tuple[T | None, str]], what: str, within_s: float) -> T:
        """Repeat an attempt until it has a result. It also returns what it has seen."""
        __tracebackhide__ = True
        end_s = self.now_s + within_s
        while True:
            result, seen = attempt()
            if result:
                return result
            if self.now_s >= end_s:
                raise TimedOut(f"waited {within_s:g} s for {what}, and last saw: {seen}")
            self.sleep(POLL_S)

    def _some(self, nodes: Sequence[Names]) -> Sequence[Names]:
        if not self._machines.named(*nodes):
            raise UsageError("the fault needs at least one node", "name it, or use `*run.nodes` for all")
        return nodes

    def _links(self, senders: Names, receivers: Names) -> list[tuple[str, str]]:
        named = self._machines.named
        return [(sender, receiver) for sender in named(senders) for receiver in named(receivers)]

    def _inject(self, kind: str, params: Mapping[str, Any]) -> ActiveFault:
        __tracebackhide__ = True
        self._check(kind, params)
        number = self._source.next_number()
        return self._struck(number, kind, params, self._wait(self._injected(kind, params)))

    def _struck(self, number: int, kind: str, params: Mapping[str, Any], done: Done) -> ActiveFault:
        """Return the fault whose injection has ended. Raise FaultError unless it did what the test has asked for."""
        __tracebackhide__ = True
        _require_ok(
            done, f"the fault {kind} was not injected" if done.outcome == "fail" else f"the fault {kind} failed"
        )
        if why := why_astray(params, done.result):
            raise FaultError(f"the fault {kind} {why}", "the test's next steps would not mean what they say")
        if (why := done.result.get(UNPROVEN)) and why != NO_PROOF:
            warnings.warn(f"the fault {kind} may have done nothing: {why}", stacklevel=4)
        return ActiveFault(done.result["evidence"], partial(self._leave, number))

    def _check(self, kind: str, params: Mapping[str, Any]) -> None:
        """Raise UsageError for a fault that cannot work here, before the history has a trace of it."""
        cluster = self._cluster
        fault_family = family(kind)
        check_machines(cluster.system, params, cluster.names)
        fault_family.check(params, cluster.names)
        if kind not in self._subject.possible_families and not fault_family.is_own:
            why = fault_family.why_impossible(cluster.backend, cluster.system) or _why_unequipped(kind)
            what = (
                f"the fault `{kind}` is not available for {cluster.system.name} on the backend {cluster.backend.name}"
            )
            raise ImpossibleFault(f"{what}: {why}", "use another fault, system or backend", kind)
        if fault_family.needs_client_processes and not cluster.clients:
            raise UsageError(f"the fault {kind} needs clients in processes of their own", "add `client_processes=4`")

    async def _injected(self, kind: str, params: Mapping[str, Any]) -> Done:
        fault_family = family(kind)
        if fault_family.check_servers:
            await fault_family.check_servers(self._cluster, [fault_family.check(params, self._cluster.names)])
        if fault_family.needs_relays:
            await self._subject.use_relays()
        await self._logs.mark()
        return await self._source.inject(kind, params)

    async def _once_armed(self, number: int, kind: str, params: Mapping[str, Any]) -> Injection:
        nemesis = self._subject.faults
        assert nemesis is not None
        done = asyncio.create_task(self._injected(kind, params))
        self._subject.at_end.callback(done.cancel)
        return await Injection.once_armed(done, nemesis, number)

    def _heal_faults(self) -> None:
        __tracebackhide__ = True
        # An armed fault that has waited in vain is active no more, but the test must hear of it.
        for number in sorted({*self._source.active, *self._armed}, reverse=True):
            self._heal(number)

    def _heal(self, number: int) -> None:
        __tracebackhide__ = True
        if number in self._overdue:
            self._overdue.remove(number)
        if injection := self._armed.pop(number, None):
            done = self._wait(injection.result())
            if not injection.is_called_off:
                _require_ok(done, f"the armed fault {number} did not strike")
        if number in self._source.active:
            _require_ok(self._wait(self._healed(number)), f"fault {number} was not healed")

    async def _healed(self, number: int) -> Done:
        await self._logs.mark()
        return await self._source.heal(number)

    async def _await_recovery(self) -> None:
        stops = self._cluster.traffic.stops
        is_without_load = TEST in stops
        stops.discard(TEST)
        try:
            await self._source.pace.await_service("after the faults of the test")
        finally:
            if is_without_load:
                stops.add(TEST)

    def _leave(self, number: int, error: BaseException | None) -> None:
        """Heal a fault whose block has ended, perhaps with an exception."""
        __tracebackhide__ = True
        if error is not None and number in self._armed:
            self._armed[number].call_off()

        if error is None:
            self._heal(number)
        elif self._is_failure(error):
            # If the assertion ends the test, it must be recorded under this fault. The test may also catch it.
            self._overdue.append(number)
        elif isinstance(error, Exception):
            with suppress(FaultError, RunEnded):  # the history has it, and the exception stays the test's own
                self._heal(number)

    async def _record_assertion(self, error: BaseException) -> None:
        record = self._run.recorder.record
        doubt = "" if isinstance(error, TimedOut) else self._patience.doubt
        outcome: EventType = "info" if doubt else "fail"
        record(TEST, outcome, ASSERT, None, _place_of(error), doubt or None, error=first_lines(error))

    async def _now_ns(self) -> int:
        return self._run.recorder.now_ns()

    async def _end_source(self) -> None:
        self._source.end()


def _require_ok(done: Done, what: str) -> None:
    __tracebackhide__ = True
    if done.outcome != "ok":
        raise FaultError(f"{what}: {done.error}")


def _why_unequipped(kind: str) -> str:
    if kind == GROW:
        return "only a schedule can make the state grow"
    return f"it needs a second version of the server; add {kind} to --cluster-nemesis"


def _place_of(error: BaseException) -> str:
    """Return the innermost line of the test's own code in the traceback of an exception, with its text."""
    frames = traceback.walk_tb(error.__traceback__)
    own = [(frame, line) for frame, line in frames if not _is_of_library(frame.f_globals.get("__name__", ""))]
    if not own:
        return "the test"
    frame, line = own[-1]
    path = frame.f_code.co_filename
    return f"{Path(path).name}:{line}, `{linecache.getline(path, line).strip()}`"


def _is_of_library(module: str) -> bool:
    return module.partition(".")[0] in ("kingslayer", "_pytest", "hypothesis", *sys.stdlib_module_names)
