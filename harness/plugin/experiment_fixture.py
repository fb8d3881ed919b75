"""The type of the fixture `experiment`. It tells type checkers and editors which operations a test's clients have."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

if TYPE_CHECKING:  # each session of pytest loads this module
    from kingslayer.harness.cluster.experiment.api import Experiment
    from kingslayer.harness.run.own_checks import Check
    from kingslayer.workloads.requests import data, holds, tasks

    ClientT = TypeVar("ClientT")
    Block = AbstractContextManager[Experiment[ClientT]]
    Checks = Check | Iterable[Check]


class ExperimentFixture:
    """The type of the fixture `experiment`."""

    def __init__(self, start: Callable[..., Block[Any]]) -> None:
        self._start = start

    @overload
    def __call__(
        self,
        workload: Literal["register"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.RegisterRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["append"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.AppendRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["set"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.SetRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["txn-append", "txn-register"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.TransactionRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["keyspace"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.KeyspaceRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["watch"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.WatchRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["queue"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.QueueRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["log"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.LogRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["membership"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[data.MembershipRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["lock"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[holds.LockRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["election"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[holds.ElectionRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["lease"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[holds.LeaseRequests]: ...

    @overload
    def __call__(
        self,
        workload: Literal["task-claim"],
        *,
        load: bool = True,
        checks: Checks = (),
        system: str | None = None,
        **given: Any,
    ) -> Block[tasks.TaskRequests]: ...

    @overload  # the system decides which workload is the default, and which operations an own primitive has
    def __call__(
        self, workload: str = "", *, load: bool = True, checks: Checks = (), system: str | None = None, **given: Any
    ) -> Block[Any]: ...

    def __call__(self, workload: str = "", **arguments: Any) -> AbstractContextManager[Experiment[Any]]:
        """Start the system without data, and keep a light workload running for a `with` block."""
        __tracebackhide__ = True
        return self._start(workload, **arguments)
