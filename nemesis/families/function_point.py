"""Function point: a thread of a Go server is held at a function's entry, and the server is then killed or resumed.

A correct server must tolerate both, because a real machine can deschedule a thread or crash at any instruction.

`during` names an admin action that the fault requests in order to reach rarely used code; "work" requests none.

While a fault waits, the agent attaches with ptrace, and sets a one-shot breakpoint in each function. When the fault
`clock` needs ptrace, the agent detaches for that moment, which releases a blocked thread early.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from random import Random
from typing import Any, Literal, get_args

from kingslayer.api.errors import ImpossibleFault, UsageError
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family, log_uniform
from kingslayer.nemesis.points import (
    ANY_SITE,
    HOLD_MS_MAX,
    INTERVAL_S,
    WHY_NOT_IN_ALL,
    WORDING,
    AtPoint,
    PointParams,
    choose_during,
    choose_hold_ms,
)
from kingslayer.nemesis.targets import pick

Action = Literal["kill", "delay"]


class FunctionPointParams(PointParams, frozen=True, kw_only=True):
    """The functions of a Go server become failpoints: a thread is blocked at the entry of one.

        kingslayer run etcd --nemesis function-point --points 'raft|lease'

    Stripped release binaries work, because they keep Go's function table. Without `--points`, a fault chooses among the
    packages of the server's own organization, such as `go.etcd.io`. `during` cannot be `start`.

    The fault needs x86_64 or aarch64. It cannot hit inlined functions, Go's runtime or its package `syscall`. If a
    garbage collection starts while a thread is blocked, the whole server waits for that thread.
    """

    action: Action
    """Whether the server is then killed, or the thread continues."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.during == "start":
            raise ValueError(
                "`during` cannot be 'start', because this fault can trace only a server that is already running"
            )

    def watched(self) -> str:
        """Return the regular expression for the functions to trace: only `site`, if that names one."""
        return f"^{re.escape(self.named_site)}$" if self.named_site else self.pattern

    @property
    def named_site(self) -> str:
        """The function that `site` names; "" if any will do."""
        return "" if self.site == ANY_SITE else self.site


def choose(random: Random, nodes: Sequence[str]) -> FunctionPointParams:
    """Choose random target nodes, and whether the failpoint kills the server or only delays a thread."""
    target = pick(random, nodes)
    action = random.choice(get_args(Action))
    hold_ms = choose_hold_ms(random, action)
    # During an admin action, the nth different function that it reaches is hit. Most faults request no action.
    nth = int(log_uniform(random, 1, 100, 2))
    during = choose_during(random, {"work": 4, "compact": 1, "defragment": 1, "snapshot": 1})
    return FunctionPointParams(*target, action=action, hold_ms=hold_ms, nth=nth, during=during)


def build(cluster: Cluster, params: FunctionPointParams) -> AtPoint:
    """Return a fault that suspends a thread as it enters a Go function, and then kills the server or resumes it."""
    return AtPoint(cluster, params, lambda node: node.function_points, params.action)


def _as_written(params: Any) -> str:
    """Return the function or the pattern of a fault. The parameters of `oversleep` have these fields, too."""
    return str(params.pattern if params.site in ("", ANY_SITE) else params.site)


async def check_servers(cluster: Cluster, faults: Sequence[Any], family: str = "function-point") -> None:
    """Check that the server is a Go program with the functions that these parameters name.

    Raises:
        UsageError: the server is not written in Go, or no function matches.
    """
    name = cluster.system.name
    # All nodes start with the same program, so one is enough.
    node = next(iter(cluster.nodes.values()))
    as_written = {params.watched(): _as_written(params) for params in faults}
    for pattern, written in as_written.items():
        count = await node.function_points.count(pattern)
        if count is None:
            hint = "use crash-point, which works for any program"
            raise ImpossibleFault(
                f"the fault {family} cannot be used with {name}: its server is not a Go program",
                hint,
                family,
            )
        if not count:
            hint = (
                "function names look like main.(*Server).Put; inlined functions and Go's runtime cannot have failpoints"
            )
            raise UsageError(f"no function of {name} matches {written!r}", hint)


FAMILY = Family(
    name="function-point",
    summary="failpoints at the entry of Go functions: kill, delay",
    params=FunctionPointParams,
    choose=choose,
    build=build,
    effects=(Effect.RESTARTS, Effect.COMPACTS),
    resources=("servers", "flushes"),
    why_not_in_all=WHY_NOT_IN_ALL,
    uses=("function_points",),
    interval_s=INTERVAL_S,
    spans_ms={"hold_ms": (0, HOLD_MS_MAX)},
    decides=("site",),
    check_servers=check_servers,
    wording=WORDING,
)
