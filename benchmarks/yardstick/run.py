"""Runs the suite's tests of a workload on each mutant, in virtual time, and prints how many fail.

    python -m benchmarks.yardstick.run [tuning|held-out]

A seed splits the mutants in two halves. Changes of kingslayer may be tried on the first; the second is for the score.
survivors.toml has a model-labelled reason for each mutant that passes. Exits with 1 if one has none. The
scenarios are left out: these services have no replication that could be wrong.
"""

import asyncio
import sys
import tempfile
import tomllib
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from random import Random
from types import SimpleNamespace

from benchmarks.yardstick import locks, tasks
from benchmarks.yardstick.mutation import HARMLESS, mutants
from kingslayer import Definite, Features, Indefinite, RunConfig, workloads
from kingslayer.api.errors import HarnessError
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.primitives.catalog import functions_of

FAULTS = ("partition", "pause", "kill")


@cache
def everything():
    """Return each service's module and mutant, by the name of the mutant."""
    return {mutant.name: (module, mutant) for module in (locks, tasks) for mutant in mutants(module, module.FACET)}


def half(name):
    """Return the names of the mutants in the half "tuning" or "held-out"."""
    names = [each for each in everything() if not each.endswith("unchanged")]
    Random(1).shuffle(names)
    return sorted(names[("tuning", "held-out").index(name) :: 2])


class Served(Memory):
    """Serves the mutant that its option names. An exception of the service is a status 500."""

    info = replace(Memory.info, options={"service": (), "plain": ()})

    def served(self, options):
        """Return the module of the service, its features, and an instance."""
        module, mutant = everything()[options["service"]]
        return module, module.FEATURES, mutant.service()

    def __init__(self, version, options):
        super().__init__(version, options)
        module, features, service = self.served(options)
        known = {key: value for key, value in features.items() if key in Features.__struct_fields__}
        self.kind, self.features, self.service, self.ticked_s = module.FACET, Features(**known), service, 0
        self.info = replace(self.info, features={self.kind: self.features})
        self.facets = {self.kind: self.client}

    def serve(self, method, *args):
        self.service.now_s = asyncio.get_running_loop().time() + 1000
        try:
            if self.service.now_s >= self.ticked_s + 0.1:
                self.ticked_s = self.service.now_s
                self.service.tick()
            return getattr(self.service, method)(*args)
        except Definite:
            raise
        except Exception:
            raise Indefinite("status 500") from None

    def client(self, node, options):
        link = MemoryFacet(self._replicas, self._replica(node))

        async def call(method, *args):
            await asyncio.sleep(self._random.expovariate(200))
            result = await link._do(self.serve, method, *args)
            await asyncio.sleep(self._random.expovariate(200))
            return result

        methods = (name for name in functions_of(self.kind) if self.features.has_method(self.kind, name))
        return SimpleNamespace(open=link.open, close=link.close, **{name: partial(call, name) for name in methods})


def outcome(name, seed=1):
    """Return how the first test that does not pass ends for a mutant; "passed" if there is none."""
    workload = everything()[name][0].WORKLOAD
    offered = workloads.find(workload)({}).options
    tests = (((), {"cycles": "all"}), (FAULTS, {"cycles": "all"}), (FAULTS, {}))
    for number, (faults, options) in enumerate(tests):
        known = {key: value for key, value in (options | {"hot_keys": "6"}).items() if key in offered}
        config = RunConfig(
            system="benchmarks.yardstick.run:Served", options=known | {"service": name}, workload=workload,
            nemesis=faults,
            seed=10 * seed + number, backend="simulated", nodes=3, rate=100.0, time_limit_s=10.0, interval_s=2.0,
        )  # fmt: skip
        with tempfile.TemporaryDirectory() as folder:
            try:
                summary = testbeds.run(config, Path(folder), has_report=False).summary
            except HarnessError:
                return "error"
        if summary.verdict != "valid":
            return summary.verdict
    return "passed"


def main(which="held-out"):
    """Print the survivors and the score of one half."""
    reasons = tomllib.loads(Path(__file__).with_name("survivors.toml").read_text())
    names, correct = half(which), [name for name in everything() if name.endswith("unchanged")]
    with ProcessPoolExecutor() as pool:
        assert set(pool.map(outcome, correct)) == {"passed"}
        outcomes = dict(zip(names, pool.map(outcome, names), strict=True))
    survivors = {name: reasons.get(name, "") for name in names if outcomes[name] == "passed"}
    for name, reason in survivors.items():
        print(f"{name}\n    {reason or 'NO REASON'}")
    failed, missed = len(names) - len(survivors), sum(not why.startswith(HARMLESS) for why in survivors.values())
    print(f"{which}: {dict(Counter(outcomes.values()))}")
    print(f"failed: {failed} of {len(names)} mutants, and {failed / (failed + missed):.1%} of those that count")
    return not all(survivors.values())


if __name__ == "__main__":
    from benchmarks.yardstick import run  # the harness imports the system under this name

    sys.exit(run.main(*sys.argv[1:]))
