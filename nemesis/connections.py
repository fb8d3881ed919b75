"""The base of the connection faults, in which a TCP relay disturbs the traffic of some clients until the heal.

A *link* is one such relay. In a cluster, all clients of a node share a link. In a library test, each worker has its own
link.

A test request through each relay verifies a fault. The heal records how many connections of clients were hit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import Annotated, Any, Final

import msgspec

from kingslayer.api.nodes import BasicNode
from kingslayer.api.protocols import NodeGroup
from kingslayer.api.relays import RELAYS, Echo, Trouble
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import every, until
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.nemesis.workers import WorkerGroup

REQUEST_BYTES: Final = 16
POLLS_MAX: Final = 10
HINT: Final = "the machine may be overloaded, or out of open files"


class ConnectionParams(TargetParams, frozen=True):
    """The base parameters of connection faults: the nodes or workers whose client connections are disturbed."""

    def trouble(self) -> Trouble:
        """Return what the TCP proxies must do to the connections, such as reset them or delay their responses."""
        raise NotImplementedError


class LossParams(ConnectionParams, frozen=True):
    """Parameters of a lost request or response. Each connection drops one message and all later data, and is reset."""

    after: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 0
    """The number of messages that pass on each connection before the loss, so that retries can succeed."""
    hangs: bool = False
    """Whether the connection hangs until the heal, instead of being reset at once."""


def choose_loss(random: Random, nodes: Sequence[str]) -> tuple[Any, ...]:
    """Return random LossParams fields. A third of losses drop the first message, so short connections are hit too."""
    targets = pick(random, nodes)
    # Four of these twelve numbers become 0.
    after = max(0, random.randint(-3, 8))
    hangs = random.random() < 0.5
    return (*targets, after, hangs)


def shows(trouble: Trouble | None, size: int, echo: Echo) -> bool:
    """Return whether a test request through a TCP proxy was disturbed as `trouble` specifies, or not at all if None.

    The test sends `size` bytes to an echo server. `echo` says how many arrived, how many came back, and how the
    connection ended.
    """
    observed = (echo.arrived, echo.answered, echo.end)
    if trouble is None:
        return observed == (size, size, "open")

    of_answers = trouble.direction == "answers"
    match trouble.action:
        case "silence":
            return observed == (0, 0, "open")
        case "reset":
            return observed == (0, 0, "reset")
        case "lose":
            return observed == (size if of_answers else 0, 0, "open" if trouble.hangs else "reset")
        case "delay":  # a test does not wait for the end of a long delay
            is_held_back = not echo.answered or echo.waited_ms >= trouble.delay_ms
            return (echo.arrived, echo.end) == (size, "open") and is_held_back
        case "cut":
            return (echo.answered if of_answers else echo.arrived) == trouble.after and echo.end != "open"


class ConnectionFault:
    """A fault that disturbs client connections in TCP proxies. A test request through each proxy verifies it."""

    def __init__(self, group: NodeGroup[BasicNode], params: ConnectionParams) -> None:
        self._links = {name: group.relays[name] for name in params.nodes}
        self._trouble = params.trouble()
        # If a single worker is silenced, the heal waits until that worker has lost its lock or task.
        is_one_cut_off = len(params.nodes) == 1 and self._trouble.action == "silence"
        self._workers = group if is_one_cut_off and isinstance(group, WorkerGroup) else None
        self._is_lost: Callable[[], bool] = lambda: True

    async def inject(self) -> dict[str, Any]:
        """Start the trouble on each link. For a silenced worker, also start to watch for the takeover of its lease."""
        await every((link.disturb(self._trouble) for link in self._links.values()), self._trouble.action)
        if self._workers is not None:
            self._is_lost = self._workers.loss_of(*self._links)
        return {"nodes": list(self._links)}

    async def verify(self) -> dict[str, Any]:
        return await self._measure(self._trouble, "a test request does not show the fault")

    async def heal(self) -> dict[str, Any]:
        """Restore the connections, and return measurements, including how many connections the fault affected.

        If a single worker was cut off, first wait until another worker has taken over its lock or task.
        """
        if self._workers is not None:
            await self._workers.outlast(self._is_lost)
        hits = await asyncio.gather(*(link.heal() for link in self._links.values()))
        return {"connections": sum(hits)} | await self._measure(None, "the links are not healed")

    async def _measure(self, trouble: Trouble | None, what: str) -> dict[str, Any]:
        """Send test requests until every link shows `trouble`, or works normally if it is None. Return byte counts."""
        # A cut lets `after` bytes pass, and a loss `after` messages. The test must go beyond them.
        size = REQUEST_BYTES + (trouble.after if trouble and trouble.action == "cut" else 0)
        messages_before_loss = trouble.after if trouble and trouble.action == "lose" else 0
        echoes: dict[str, Echo] = {}

        async def find_mismatches() -> list[str]:
            results = await asyncio.gather(*(link.probe(size, messages_before_loss) for link in self._links.values()))
            echoes.update(zip(self._links, results, strict=True))
            return [
                f"of {size} bytes from {name}, {echo.arrived} arrive and {echo.answered} come back ({echo.end})"
                for name, echo in echoes.items()
                if not shows(trouble, size, echo)
            ]

        await until(find_mismatches, what, HINT, polls_max=POLLS_MAX)
        return {
            "links": len(echoes),
            "sent": size * len(echoes),
            "arrived": sum(echo.arrived for echo in echoes.values()),
            "answered": sum(echo.answered for echo in echoes.values()),
        }


def connection_family(
    name: str, summary: str, params: type[ConnectionParams], choose: Callable[[Random, Sequence[str]], ConnectionParams]
) -> Family:
    """Build the Family for a fault that a TCP relay injects into client connections.

    It leaves the servers alone, so it has no `effects` for which checkers must allow. A relay has one trouble at a
    time, so `resources` keeps two such faults from overlapping on one link.
    """
    return Family(
        name=name,
        summary=summary,
        params=params,
        choose=choose,
        build=ConnectionFault,
        effects=(),
        resources=("connections",),
        why_not_in_all="it puts a relay between clients and nodes; name it, or the group connections",
        uses=(RELAYS,),
    )
