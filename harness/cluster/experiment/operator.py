"""What a test does as a cluster's operator: steps that change what the cluster should be, and commands on its nodes."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Sequence
from types import TracebackType
from typing import Any, Final, Self, TypeVar

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.errors import FaultError, ImpossibleFault, UsageError
from kingslayer.api.fault_nodes import Command
from kingslayer.api.member_changes import CanDismiss
from kingslayer.harness.cluster.experiment import members_at_end
from kingslayer.harness.cluster.experiment.hands import Hands
from kingslayer.harness.cluster.experiment.source import Done
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.cluster.experiment.targets import Machines, Names
from kingslayer.harness.cluster.experiment.watching import Logs
from kingslayer.harness.run.runner import Run
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import family
from kingslayer.nemesis.families.operate import UNDONE

T = TypeVar("T")

CHANGE_S: Final = 60.0
"""etcd refuses changes for five seconds after each join, and other servers wait for an election in between."""
COMMAND_S: Final = 30.0
START_POLL_S: Final = 0.002
"""A small cluster lets a node join within milliseconds of its start."""


class TimedOut(AssertionError):
    """A wait of a test has timed out. Like a failed `assert`, that is an anomaly of the run."""

    __module__ = "kingslayer"  # pytest prints it before the message


class OperatorStep:
    """An operator's step. It is true once it is done."""

    def __init__(self, done: asyncio.Future[Done], finish: Callable[[], None]) -> None:
        self._done = done
        self._finish = finish

    def __bool__(self) -> bool:
        if not self._done.done() or self._done.cancelled():
            return False
        done = self._done.result()
        return done.outcome == "ok" and UNDONE not in done.result

    def __repr__(self) -> str:
        return f"<a step that is {'done' if self else 'not done'}>"

    @property
    def evidence(self) -> Any:
        """What was measured; None until it is done."""
        return self._done.result().result["evidence"] if self else None

    def wait(self) -> Self:
        """Wait until it is done, or raise TimedOut."""
        __tracebackhide__ = True
        self._finish()
        return self


class Removal(OperatorStep):
    """A removal of members. `heal`, or the end of its `with` block, adds them again."""

    def __init__(self, done: asyncio.Future[Done], finish: Callable[[], None], undo: Callable[[], None]) -> None:
        super().__init__(done, finish)
        self._undo = undo

    def heal(self) -> None:
        """Add the nodes again. A second call does nothing."""
        __tracebackhide__ = True
        self._undo()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: TracebackType | None) -> None:
        __tracebackhide__ = True
        if error is None:
            self.heal()


class Operator(ABC):
    """The methods of an experiment with which a test operates its cluster."""

    def __init__(self, run: Run, subject: ExperimentSubject) -> None:
        cluster = subject.cluster
        self._subject = subject
        self._source = subject.source
        self._cluster = cluster
        self._machines = Machines(cluster.names, cluster.topology.stores)
        self._logs = Logs(cluster)
        self._hands = Hands(cluster, run.recorder)
        self._recorder = run.recorder
        self._stop = run.stop
        self._added: set[str] = set()
        self._under_way: tuple[str, asyncio.Future[Done]] | None = None
        self._away: list[str] = []  # removed, and not down on purpose

    @property
    def nodes(self) -> list[str]:
        """The members, also those that are down: n1, n2, …"""
        return self._cluster.roster.members

    @property
    def spares(self) -> list[str]:
        """The machines that are no members."""
        return [name for name in self._cluster.names if name not in self.nodes]

    # Steps

    def down(self, *nodes: Names) -> OperatorStep:
        """Kill the servers, and keep their data. Nobody starts them again, or expects anything of them, until `up`."""
        __tracebackhide__ = True
        names = self._nodes_of("down", nodes)
        self._away = [name for name in self._away if name not in names]
        return self._step("down", names).wait()

    def up(self, *nodes: Names, **options: Any) -> OperatorStep:
        """Start the servers on their data. This does not wait until they serve.

        Args:
            options: of the system, or `version`. They hold for these nodes from now on, and a running server restarts.
        """
        __tracebackhide__ = True
        names = self._nodes_of("up", nodes)
        self._finish_step()
        self._end_faults_of(names)
        return self._step("up", names, options=options).wait()

    def remove(self, *nodes: Names, runs_on: bool = False, wait: bool = True, within_s: float = CHANGE_S) -> Removal:
        """Remove members, dead or alive, one after the other. Their servers are stopped, unless `runs_on`.

        Args:
            wait: with False, the test goes on at once, so that faults can strike meanwhile.
            within_s: the time for each node, after which the test fails with TimedOut.
        """
        __tracebackhide__ = True
        names = self._nodes_of("remove", nodes)
        self._require_members()
        system = self._cluster.system
        if runs_on and not isinstance(system, CanDismiss):
            raise UsageError(f"{system.name} stops a server when it removes it", "leave out `runs_on`")
        self._finish_step()
        if {*self.nodes} <= {*names}:
            raise UsageError("one member must stay", f"add another one first, or keep {self.nodes[0]}")

        roster = self._cluster.roster
        self._away += [name for name in names if roster.nodes[name].is_up and name not in self._away]
        done = self._begin_step("remove", names, runs_on=runs_on, limit_s=within_s)
        is_undone = False

        def undo() -> None:
            nonlocal is_undone
            if not is_undone:
                is_undone = True
                self.add(*reversed(names))

        removal = Removal(done, self._finish_step, undo)
        return removal.wait() if wait else removal

    def add(self, *nodes: Names, wait: bool = True, within_s: float = CHANGE_S) -> OperatorStep:
        """Make spares or removed nodes new members with empty disks, one after the other. See `remove`."""
        __tracebackhide__ = True
        names = self._nodes_of("add", nodes)
        self._require_members()
        self._finish_step()
        self._end_faults_of([name for name in names if name in self.spares])
        self._away = [name for name in self._away if name not in names]
        self._added.update(names)
        change = self._step("add", names, limit_s=within_s)
        return change.wait() if wait else change

    def move(self, node: str, *, to: str = "") -> OperatorStep:
        """Give a node a new address, or the free address `to`. Its name follows, and a running server restarts."""
        __tracebackhide__ = True
        cluster = self._cluster
        if why := family("move").why_impossible(cluster.backend, cluster.system):
            raise ImpossibleFault(f"no node can move here: {why}", "see `kingslayer docs addresses`", "move")
        return self._step("move", self._nodes_of("move", [node]), to=to).wait()

    # Commands

    def shell(self, node: str, command: Command, *, timeout_s: float = COMMAND_S) -> str:
        """Run a command in a node's folder, also while its server is down. Return its output.

        Raises:
            OSError: it did not exit with 0.
            ClusterError: it took longer than `timeout_s`, and was killed.
        """
        __tracebackhide__ = True
        return self._wait(self._hands.shell(self._machine(node), command, timeout_s))

    def copy(self, node: str, path: str, *, to: Names) -> None:
        """Copy a file or a folder from a node's folder to the same path on other nodes, or raise OSError."""
        __tracebackhide__ = True
        source = self._machine(node)
        targets = [name for name in self._machines.named(to) if name != source]
        self._wait(self._hands.copy(source, path, targets))

    def status(self, node: str) -> NodeStatus | None:
        """Return a node's role, term, leader and revision; None if it does not answer."""
        __tracebackhide__ = True
        (name,) = self._nodes_of("status", [node])
        if not self._cluster.has_status:
            raise UsageError(f"the nodes of {self._cluster.system.name} report no status", "add [status]")
        return self._wait(self._hands.status(name))

    # What an experiment supplies and calls

    @abstractmethod
    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the run's loop."""

    @abstractmethod
    def _heal(self, number: int) -> None:
        """Heal a fault, if it is active."""

    def _add_removed(self) -> None:
        """Add the removed nodes again, unless they are down on purpose."""
        __tracebackhide__ = True
        if self._away:
            self.add(*reversed(self._away))

    def _compare_members(self) -> None:
        """See that the steps have lasted. The cluster must have recovered."""
        self._wait(members_at_end.record_removed(self._cluster, self._recorder))
        self._wait(self._require_added())

    async def _require_added(self) -> None:
        try:
            await members_at_end.require_added(self._cluster, self._added)
        except FaultError as error:
            # Only the final operations can show lost data, so the run fails after them.
            self._subject.at_end.callback(self._stop.fail, FaultError(f"an addition did not last: {error.message}"))

    def _require_servers(self, names: Sequence[str]) -> None:
        """Wait for the start of the nodes that are joining. Raise UsageError for one that is down on purpose."""
        __tracebackhide__ = True
        if self._under_way:
            self._wait(self._await_starts(names, self._under_way[1]))
        states = self._cluster.roster.nodes
        if down := [name for name in names if name in states and not states[name].is_up]:
            why = "is down on purpose" if states[down[0]].is_member else "is no member, and does not run"
            raise UsageError(f"{down[0]} {why}, so the fault would hit nothing", "use `up` or `add` first")

    async def _await_starts(self, names: Sequence[str], step: asyncio.Future[Done]) -> None:
        for name in self._added.intersection(names).difference(self._cluster.serving):
            while not step.done() and await self._cluster.nodes[name].state() == "dead":
                await asyncio.sleep(START_POLL_S)

    def _machine(self, node: str) -> str:
        if self._machines.named(node) != [node]:
            raise UsageError(f"{node} has several machines", f"name one of {', '.join(self._machines.named(node))}")
        return node

    def _nodes_of(self, method: str, nodes: Sequence[Names]) -> list[str]:
        names = self._machines.named(*nodes)
        if not names or not {*names} <= {*self._cluster.names}:
            raise UsageError(f"`{method}` needs nodes of the cluster", f"choose from {', '.join(self._cluster.names)}")
        return names

    def _require_members(self) -> None:
        cluster = self._cluster
        if why := family(OPERATE).why_impossible(cluster.backend, cluster.system):
            what = f"{cluster.system.name} cannot change its members: {why}"
            raise ImpossibleFault(what, "use `down` and `up`, or another system", "membership")

    def _end_faults_of(self, names: Sequence[str]) -> None:
        """Heal the kills and pauses that have nothing left to hold, because these nodes are down and start anew."""
        roster = self._cluster.roster
        down = {name for name in names if not roster.nodes[name].is_up}
        for number in self._source.holding_only(down):
            self._heal(number)

    def _step(self, step: str, names: Sequence[str], **params: Any) -> OperatorStep:
        __tracebackhide__ = True
        return OperatorStep(self._begin_step(step, names, **params), self._finish_step)

    def _begin_step(self, step: str, names: Sequence[str], **params: Any) -> asyncio.Future[Done]:
        """Begin a step, after the one under way."""
        __tracebackhide__ = True
        self._finish_step()
        given = {name: value for name, value in params.items() if value or name == "limit_s"}
        step_params = {"step": step, "nodes": [*names], **given}
        family(OPERATE).check(step_params, self._cluster.names)

        async def begin() -> asyncio.Future[Done]:
            await self._logs.mark()
            done = self._source.operate(step_params)
            self._subject.at_end.callback(done.cancel)  # the run may be stopped first
            return done

        done = self._wait(begin())
        self._under_way = (f"{step} {', '.join(names)}", done)
        return done

    def _finish_step(self) -> None:
        """Wait for the step under way, if there is one.

        Raises:
            TimedOut: the cluster has not made the change.
            FaultError: the step failed.
        """
        __tracebackhide__ = True
        if self._under_way is None:
            return
        what, pending = self._under_way
        self._under_way = None

        async def result() -> Done:
            return await pending

        done = self._wait(result())
        if done.outcome == "fail":
            raise UsageError(f"the step `{what}` is not possible: {done.error}")
        if done.outcome != "ok":
            raise FaultError(f"the step `{what}` failed: {done.error}")
        if UNDONE in done.result:
            raise TimedOut(f"{done.result['note']}: {done.result[UNDONE]}")
