"""What tests use: the fixture, the containers that it has chosen, and a fault as a `with` block."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, ExitStack
from typing import Any, Final, TypeVar

from kingslayer.addons.containers import find, processes
from kingslayer.addons.containers.links import CUT, link_fault
from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.nemesis.packet_effects import PacketEffects
from kingslayer.platforms.needs import require_linux

__tracebackhide__ = True  # pytest shows an error at the line of the test

CENTURY_S: Final = 100 * 365 * 86_400
T = TypeVar("T")
Steps = AbstractAsyncContextManager[dict[str, Any]]


class Containers:
    """The fixture `containers`. Call it to choose containers that run already."""

    def __init__(self) -> None:
        require_linux("a fault in a running container")
        self._faults = ExitStack()

    def __call__(self, *names: object, project: str = "", label: str = "") -> Chosen:
        """Return the running containers that fit all that is given.

        Args:
            names: names or ids of containers, compose services, or containers of testcontainers or Docker's SDK.
            project: a compose project.
            label: "key" or "key=value".

        Raises:
            UsageError: nothing fits, or a name has several meanings.
            ClusterError: the Docker engine cannot be used.
        """
        if not isinstance(project, str) or not isinstance(label, str):
            raise UsageError(
                "the arguments project and label of containers() must be strings",
                'write, for example, project="shop" or label="tier=db"',
            )
        words = [name_of(name) for name in names]
        return Chosen(_briefly(lambda: find.running_now(words, project, label)), self._faults)

    def close(self) -> None:
        """Heal the faults that are still active.

        Raises:
            UsageError: a fault was never begun.
        """
        _briefly(self._faults.close)


class Chosen:
    """Some containers. Each method returns a fault for a `with` block.

    `partition`, `slow` and `lossy` act on the links between these containers and `others`. Without `others`, they act
    on the links among these containers. For a single container, they act on all its links, also that to the test.

    Attributes:
        names: the names of the containers.
    """

    def __init__(self, containers: Sequence[find.Container], faults: ExitStack) -> None:
        self.names = [container.name for container in containers]
        self._containers = containers
        self._faults = faults

    def partition(self, others: Chosen | None = None) -> ContainerFault:
        """Drop all packets."""
        return self._on_links("partition", others, CUT)

    def slow(self, delay_ms: float = 200, others: Chosen | None = None) -> ContainerFault:
        """Delay each packet, in both directions."""
        _check_range("delay_ms", delay_ms, 1, 10_000)
        return self._on_links("slow", others, PacketEffects(delay_ms=delay_ms))

    def lossy(self, loss: float = 0.2, others: Chosen | None = None) -> ContainerFault:
        """Drop each packet with the probability `loss`, in both directions."""
        _check_range("loss", loss, 0.01, 0.9)
        return self._on_links("lossy", others, PacketEffects(loss=loss))

    def pause(self) -> ContainerFault:
        """Freeze all processes."""
        return self._fault("pause", processes.pause(self._containers))

    def kill(self) -> ContainerFault:
        """Kill the containers with SIGKILL. The heal starts them again."""
        return self._fault("kill", processes.kill(self._containers))

    def clock(self, offset_s: float = 3600) -> ContainerFault:
        """Set the time of day ahead for all processes, or back if `offset_s` is negative."""
        _check_range("offset_s", offset_s, -CENTURY_S // 2, CENTURY_S)
        if abs(offset_s) < 0.01:
            raise UsageError(
                f"offset_s={offset_s!r} is too small: kingslayer could not verify such a small clock shift",
                "give 0.01 or more, or -0.01 or less",
            )
        return self._fault("clock", processes.clock(self._containers, offset_s))

    def _on_links(self, name: str, others: Chosen | None, effects: PacketEffects) -> ContainerFault:
        these = self._containers
        if others is None:  # the links among these containers, or all links of a single one
            return self._fault(name, link_fault(these, these if len(these) > 1 else [], effects))
        if not isinstance(others, Chosen):
            raise UsageError(
                f"the argument others of {name}() must come from containers(), but it is {others!r}",
                'write, for example, others=containers("api")',
            )
        return self._fault(name, link_fault(these, others._containers, effects))  # noqa: SLF001 # of this class

    def _fault(self, name: str, steps: Steps) -> ContainerFault:
        fault = ContainerFault(name, steps)
        self._faults.callback(fault.close)
        return fault


class ContainerFault:
    """A fault that is active in a `with` block. `as` gives what was measured.

    It has a thread and an event loop of its own. So it works in async tests, and Ctrl-C interrupts none of its steps.
    """

    def __init__(self, name: str, steps: Steps) -> None:
        self._name = name
        self._steps = steps
        self._verified: Future[dict[str, Any]] = Future()
        self._left: Future[None] = Future()
        self._healed: Future[None] = Future()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._hold()), daemon=True)

    def __enter__(self) -> dict[str, Any]:
        was_entered = self._thread.ident is not None
        if was_entered:
            raise UsageError(
                "a fault can be used in only one `with` block",
                f"call {self._name}() again to get a new fault for each block",
            )
        self._thread.start()
        try:
            return _briefly(self._verified.result)
        except BaseException:
            self._leave()
            raise

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._leave()
        if kind is not KeyboardInterrupt:  # if a heal's error replaced Ctrl-C, pytest would go on
            _briefly(self._healed.result)

    def close(self) -> None:
        """Heal the fault if it is still active. Raise UsageError if it never was: the test has proved nothing."""
        was_never_entered = self._thread.ident is None
        if was_never_entered:
            raise UsageError(
                f"{self._name}() was never injected, because it was not used in a `with` statement",
                f"write `with containers(…).{self._name}():`",
            )
        if not self._left.done():
            self.__exit__(None)

    def _leave(self) -> None:
        """Tell the fault's thread to heal, and wait until the thread has ended."""
        self._left.set_result(None)
        self._thread.join()

    async def _hold(self) -> None:
        """Inject the fault, keep it until the `with` block is left, and heal it. This runs in the fault's thread."""
        try:
            async with self._steps as evidence:
                self._verified.set_result(evidence)
                await asyncio.wrap_future(self._left)
            self._healed.set_result(None)
        except BaseException as error:
            pending = self._healed if self._verified.done() else self._verified
            pending.set_exception(error)


def _briefly(function: Callable[[], T]) -> T:
    """Return a function's result. An error for the user loses its traceback, since its message says it all."""
    try:
        return function()
    except HarnessError as error:
        brief = type(error)(error.message, error.hint)
    raise brief


def name_of(given: Any) -> str:
    """Return a name as it is, and the id of a container of testcontainers or of Docker's SDK."""
    if isinstance(given, str):
        return given
    wrapped = given
    if hasattr(given, "get_wrapped_container"):
        try:
            wrapped = given.get_wrapped_container()
        except Exception:  # the exception's class depends on the version of testcontainers
            wrapped = None
    container_id = getattr(wrapped, "id", None) or getattr(wrapped, "ID", None)  # ID: from DockerCompose.get_container
    if not isinstance(container_id, str):
        raise UsageError(
            f"containers() got an object of type {type(given).__name__}, which is neither a name "
            "nor a started container",
            'pass each container as a separate argument, such as containers("db", "api"); start a testcontainers '
            "object before you pass it",
        )
    return container_id


def _check_range(name: str, value: object, low: float, high: float) -> None:
    if not isinstance(value, int | float) or not low <= value <= high:
        raise UsageError(f"{name} cannot be {value!r}", f"give a number from {low} to {high}")
