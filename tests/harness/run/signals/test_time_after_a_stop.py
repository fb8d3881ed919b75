"""The time that is left for the last steps of a run that was stopped."""

import asyncio

from kingslayer.harness.run.signals.stop import COLLECT_S, LAST_MIN_S, LAST_S, Stop
from tests import virtual_time


def left_after_slow_heals(end):
    async def main():
        stop = Stop()
        end(stop)
        await asyncio.sleep(LAST_S + 1)
        stop.allow_collecting()
        return round(stop.left_s(), 3)

    return virtual_time.run(main())


def test_the_logs_get_their_own_time_after_a_failure_but_not_after_a_signal():
    assert left_after_slow_heals(lambda stop: stop.fail(OSError())) == COLLECT_S
    assert left_after_slow_heals(Stop.set) == LAST_MIN_S
