"""Makes a simulated server heavy, and lets its run adapt."""

import asyncio
import math
from contextlib import contextmanager
from dataclasses import dataclass
from unittest.mock import patch

from kingslayer.harness.cluster.evidence import certainty, recovery


@contextmanager
def adapting():
    """Let simulated runs adapt their load, as real ones do. A seed still repeats its run.

    They get no early check, because a virtual clock does not wait for a child process.
    """
    with patch.object(recovery, "is_virtual", lambda config: False), patch.object(certainty, "HISTORY_BYTES_MAX", -1):
        yield


@dataclass
class Weight:
    """What a request costs between `from_s` and `until_s` after the first one.

    Attributes:
        cost_s: the time of the server's only thread. A request that its client has given up costs it, too.
        delay_s: a further time, which requests spend side by side.
    """

    cost_s: float = 0.0
    delay_s: float = 0.0
    from_s: float = 0.0
    until_s: float = math.inf
    _first_s: float = math.inf
    _free_s: float = 0.0

    async def wait(self):
        """Wait until the server gets to a request."""
        now_s = asyncio.get_running_loop().time()
        self._first_s = min(self._first_s, now_s)
        if self.from_s <= now_s - self._first_s < self.until_s:
            self._free_s = max(self._free_s, now_s) + self.cost_s
            await asyncio.sleep(self._free_s - now_s + self.delay_s)
