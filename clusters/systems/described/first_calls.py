"""Makes the first calls at boot, so that a wrong description does not look like a stuck or faulty server.

facet_calls.py defines the calls for each facet.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kingslayer.api.errors import ClientError, ContractError, NotLeader, OpError
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.features import FULL
from kingslayer.api.protocols import FacetFactory, Node
from kingslayer.clusters.systems.described.exchanges import listening
from kingslayer.clusters.systems.described.facet import DescribedFacet
from kingslayer.clusters.systems.described.facet_calls import POLLS_MAX
from kingslayer.clusters.systems.described.program import OPEN_S
from kingslayer.clusters.systems.described.symptoms import DescriptionMistake, NoAnswer
from kingslayer.primitives.catalog import BUILT_IN

PATIENCE_S: Final = 15.0
"""How long the cluster may take to answer, after each node is ready."""
CALL_S: Final = 3.0
PAUSE_S: Final = 0.1
_FAILS: Final = "does not work on the new cluster"


async def require_answers(
    name: str,
    make: FacetFactory,
    nodes: Sequence[Node],
    source: str,
    *,
    has_cas: bool = True,
    creates: bool = True,
    key_suffix: str = "",
) -> None:
    """Wait until one of the nodes answers the first calls of a facet. It may be that only the leader serves.

    `make` creates a client of the facet `name`, and `source` names its place in the description, for messages.
    `has_cas` and `creates` say whether a register has a compare-and-set, and whether that can create a key.

    Raises:
        ContractError: no node answers within PATIENCE_S.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + PATIENCE_S
    first_calls = BUILT_IN[name].client.first_calls.loaded
    if name == "register":
        first_calls = partial(first_calls, has_cas=has_cas, creates=creates)
    failure = None
    for attempt, node in enumerate(itertools.cycle(nodes)):
        client = BootCaller(name, make(node, {}))
        try:
            await client("open")
            # Each attempt has a new key, because a failed one may have left a value or a lock behind.
            await first_calls(client, f"{TRIAL_PREFIX}{name}-{attempt}{key_suffix}")
            return
        except (OpError, OSError) as error:
            # Report the latest error, but do not let a follower's NotLeader replace the leader's more useful one.
            if failure is None or not isinstance(error, NotLeader):
                cause = str(error).removeprefix(f"{source} {client.method}: ")
                what = f"{source}: {name}.{client.method} {_FAILS}: {node.name}: {cause}"
                failure = ContractError(
                    "\n".join([what, *(f"  {line}" for line in client.last_exchange)]), _hint(error)
                )
            # A hanging `open` has already cost OPEN_S, and waiting for an election would not help.
            hangs_on_open = client.method == "open" and isinstance(error, NoAnswer)
            if loop.time() >= deadline_s or hangs_on_open:
                raise failure from None
        finally:
            await client.facet.close()
        await asyncio.sleep(PAUSE_S)


def failed_calls(error: str) -> list[str]:
    """Return the methods that `require_answers` has blamed in the stored error of a run."""
    return re.findall(rf"\.(\w+) {_FAILS}", error)


async def complete_old_tasks(make: FacetFactory, node: Node) -> int:
    """Complete the tasks that a node hands out before any client has submitted one, and return their number.

    Stop silently at the first refusal or error: `require_answers` later reports a client that does not work.
    """
    client = BootCaller("tasks", make(node, {}))
    count = 0
    try:
        with suppress(OpError, OSError):  # TimeoutError is an OSError
            await client("open")
            async with asyncio.timeout(PATIENCE_S):
                while True:
                    # Claim any task, as a worker without capabilities. The result 1 is arbitrary.
                    claim = await client("claim", "w1", [], None)
                    await client("complete", claim, 1)
                    count += 1
    finally:
        await client.facet.close()
    return count


def _hint(error: Exception) -> str:
    """Return advice on how to correct the description, for an error of a first call."""
    if isinstance(error, DescriptionMistake):
        return error.hint
    if isinstance(error, ClientError) and error.error.endswith("at state"):  # a task's state has an unknown name
        return (
            'translate the names in the request `status`, as in states = { queued = "submitted", done = "completed" }'
        )
    if isinstance(error, ClientError):
        return "correct the location in `result`, or list this response under `no` or `fail`"
    return "correct the client; if this is a normal negative response, such as for a missing key, list it under `no`"


class BootCaller:
    """The Caller of a boot. It raises the mistakes that it finds in the description, and accepts any other result.

    Attributes:
        method, last_exchange: the name of the last call, and its request and answer.
    """

    reads_max = POLLS_MAX

    def __init__(self, name: str, facet: Any) -> None:
        self._name = name
        self.facet = facet
        self.features = facet.features if isinstance(facet, DescribedFacet) else FULL
        self.method = ""
        self.last_exchange: Sequence[str] = ()

    async def expect(self, method: str, *arguments: Any, returns: Any, after: str) -> Any:
        """Return the result of a call, whether or not it is correct."""
        return await self(method, *arguments)

    async def refuse(self, method: str, *arguments: Any, because: str, symptom: DescriptionMistake) -> None:
        """Make a call, and raise the mistake if the call succeeds."""
        with suppress(OpError):  # a description need not list the refusal
            await self(method, *arguments)
            raise symptom

    def compare(self, method: str, returned: Any, expected: Any, after: str) -> None:
        """Accept any result. Bugs of the server are for the run's checkers to report."""

    def reject(self, symptom: DescriptionMistake) -> None:
        """Raise the mistake, which ends the first calls on this node."""
        raise symptom

    async def __call__(self, method: str, *arguments: Any, although: str = "") -> Any:
        """Call a method with a time limit, and return its result; None if the service lacks the method."""
        if not self.features.has_method(self._name, method):
            return None
        self.method = method
        limit_s = OPEN_S if method == "open" else CALL_S
        try:
            async with asyncio.timeout(limit_s) as limit:
                with listening() as transcript:
                    try:
                        return await getattr(self.facet, method)(*arguments)
                    finally:
                        self.last_exchange = transcript[-2:]  # the request and its answer
        except TimeoutError:
            if limit.expired():
                raise NoAnswer(f"no answer within {limit_s:g} s") from None
            raise
