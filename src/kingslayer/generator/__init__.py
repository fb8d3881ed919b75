"""Generators describe which operations the clients and the nemesis run, and when.

A generator is immutable. `start(random)` returns a source, which has the state of one run and takes all random choices
from the run's seed. Whenever a worker is free, it asks the source for its next operation. The source returns a call; or
a time at which to ask again; or None when this worker has nothing more to do. A phase ends when every worker got None.
Generators do not see results, except `until_ok`. If an operation needs an earlier answer, the workload's client keeps
it. `stagger` limits the rate, and does not catch up in a burst after a delay.

Generators are composed. This one makes faults and a mix of operations for a minute, then one successful read:

    phases(
        time_limit(60, nemesis(timeline(faults), stagger(1 / 500, mix(reads, writes)))),
        clients(retry(Call("read"))),
    )
"""

from kingslayer.generator.base import Context, Generator, Source, Wait, fork
from kingslayer.generator.composites import clients, every, mix, nemesis, on_keys, phases, repeat, then
from kingslayer.generator.leaves import calls, once, sequence, sleep, timeline
from kingslayer.generator.script import Script, script
from kingslayer.generator.wrappers import each_process, limit, retry, stagger, time_limit, until_ok

__all__ = [
    "Context",
    "Generator",
    "Script",
    "Source",
    "Wait",
    "calls",
    "clients",
    "each_process",
    "every",
    "fork",
    "limit",
    "mix",
    "nemesis",
    "on_keys",
    "once",
    "phases",
    "repeat",
    "retry",
    "script",
    "sequence",
    "sleep",
    "stagger",
    "then",
    "time_limit",
    "timeline",
    "until_ok",
]
