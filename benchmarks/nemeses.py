"""Inject every kind of fault on real servers, and print whether it was verified and how long it took.

    python -m benchmarks.nemeses [--nodes 5] [--faults pause,kill] [SYSTEM:BACKEND …]

Inject ends when the nodes have made the change. Verify ends when the effect was measured. Heal ends when it was
measured that the effect is gone and the servers run again. The figures are medians of ROUNDS faults of each kind. They
include the measurement: a delay of 400 ms cannot be measured within 10 ms. The leader is looked up before the inject,
except for isolate-leader, where this is part of the inject.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final, TypeVar

from benchmarks.run import Silent
from kingslayer.api.errors import HarnessError
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.recovery import silent_nodes
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.nemesis import FAMILIES, Family, family, parts_for
from kingslayer.nemesis.targets import aim
from kingslayer.options.config import RunConfig

T = TypeVar("T")

REAL: Final = True
TINY: Final = {"words": ["etcd:netns", "--nodes", "3", "--faults", "pause", "--rounds", "1"]}
ON: Final = tuple(f"{system}:{backend}" for system in ("etcd", "redis", "zookeeper") for backend in ("docker", "netns"))
ROUNDS: Final = 3
PLANS: Final = 400
RECOVER_S: Final = 30.0
CLIENT_PROCESSES: Final = 4
WRITE_S: Final = 0.2
EFFECT_FIELDS: Final = ("delay_ms", "loss", "duplicate", "reorder", "corrupt", "rate_kbit")
NAMES: Final = ("action", "shape", "direction", "signal", "trouble", "how", "files")
PHASES: Final = ("inject", "verify", "heal")


def variant(params: Mapping[str, Any]) -> str:
    """Return a short name for the kind of a planned fault."""
    figures = [name.partition("_")[0] for name in EFFECT_FIELDS if params.get(name)]
    if figures:
        return "storm" if len(figures) > 3 else "+".join(figures)
    words = [str(params[name]) for name in NAMES if params.get(name)]
    if params.get("cut"):
        return " ".join(["cut", *words] if words else ["cut", "both"])
    return " ".join(words) or str(params.get("target", ""))


def plans(fault_family: Family, nodes: Sequence[str], rounds: int) -> dict[str, list[dict[str, Any]]]:
    """Plan faults with many seeds; return up to `rounds` of them for each kind."""
    found: dict[str, list[dict[str, Any]]] = {}
    for seed in range(PLANS):
        params = fault_family.plan(Random(seed), nodes)  # noqa: S311
        of_kind = found.setdefault(variant(params), [])
        if len(of_kind) < rounds:
            of_kind.append(params)
    return dict(sorted(found.items()))


async def timed(action: Awaitable[T], times_ms: list[float]) -> T:
    """Await an action, and append the time it took."""
    start = time.perf_counter()
    result = await action
    times_ms.append((time.perf_counter() - start) * 1e3)
    return result


async def row(cluster: Cluster, fault_family: Family, of_kind: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Inject, verify and heal each planned fault; return the medians in ms, or what went wrong.

    Args:
        cluster: a cluster that serves.
        each: the family of the faults.
        of_kind: the parameters of each fault.
    """
    took: dict[str, list[float]] = {phase: [] for phase in PHASES}
    for params in of_kind:
        aimed = await aim(params, cluster.leader)
        fault = fault_family.make(cluster, {**params, **({"nodes": aimed["nodes"]} if aimed else {})})
        wrong = ""
        try:
            await timed(fault.inject(), took["inject"])
            await timed(fault.verify(), took["verify"])
        except HarnessError as error:
            wrong = str(error)
        try:
            await timed(fault.heal(), took["heal"])
        except HarnessError as error:
            wrong = wrong or str(error)
        late = await silent_nodes(cluster, RECOVER_S)
        if wrong or late:
            return {"wrong": wrong or f"{', '.join(late)} did not serve again within {RECOVER_S:g} s"}
    return {phase: statistics.median(times) for phase, times in took.items()}


async def keep_writing(cluster: Cluster, done: asyncio.Event) -> None:
    """Write to each node in turn, and ignore errors: the fault damage needs files that change."""
    number = 0
    while not done.is_set():  # a client that fails at the same moment may swallow a cancellation
        for node in cluster.nodes.values():
            number += 1
            register: Any = cluster.system.facets["register"](node, {})
            with contextlib.suppress(Exception):
                async with asyncio.timeout(WRITE_S):
                    await register.open()
                    await register.write("k", number)
            with contextlib.suppress(Exception):
                await register.close()
            await asyncio.sleep(WRITE_S)


async def measure(session: Testbed, config: RunConfig, faults: str, rounds: int) -> None:
    """Print one JSON line for every kind of fault that is possible on this system and backend."""
    possible = [
        name
        for name, fault_family in FAMILIES.items()
        if not fault_family.why_impossible(session.backend, session.system)
    ]
    possible = [name for name in possible if name != "upgrade"]  # the session has only one version
    possible = [name for name in possible if not family(name).needs_relays]  # see benchmarks/relay.py
    possible = [name for name in possible if not family(name).waits]  # see benchmarks/points.py
    possible = [name for name in possible if not faults or name in faults.split(",")]
    async with session.cluster(config, asyncio.Event(), parts_for(possible)) as cluster:
        await cluster.boot(replaces_nodes=True)
        await cluster.start_clients(CLIENT_PROCESSES, config)
        done = asyncio.Event()
        writing = asyncio.create_task(keep_writing(cluster, done))
        try:
            for fault_family in map(family, possible):
                for kind, of_kind in plans(fault_family, config.node_names(), rounds).items():
                    found = await row(cluster, fault_family, of_kind)
                    print(json.dumps({"fault": fault_family.name, "kind": kind} | found), flush=True)
        finally:
            done.set()
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)
            await cluster.end_clients()


def measure_in_this_process(where: str, nodes: int, faults: str, rounds: int) -> None:
    """Measure one system and backend. The backend netns changes the process, so it can measure no other one."""
    system, _, backend = where.partition(":")
    config = RunConfig(system=system, backend=backend, nodes=nodes)
    session = Testbed.open(config, Silent())
    asyncio.run(measure(session, session.fill(config), faults, rounds))


def rows(where: str, words: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Measure one system and backend in a process of its own; yield the rows as they come."""
    argv = [sys.executable, "-m", "benchmarks.nemeses", "--only", where, *words]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as child:  # noqa: S603
        assert child.stdout is not None
        yield from map(json.loads, child.stdout)
    if child.returncode:
        yield {"fault": "all", "kind": "", "wrong": f"the measuring process ended with {child.returncode}"}


def show(where: str, found: Mapping[str, Any]) -> str:
    """Return a row of the table."""
    system, _, backend = where.partition(":")
    verified = "no" if "wrong" in found else "yes"
    times = [f"{found[phase]:,.0f}" if phase in found else "" for phase in PHASES]
    cells = [found["fault"], found["kind"], system, backend, verified, *times]
    return f"| {' | '.join(cells)} |" + (f" {' '.join(found['wrong'].split())}" if "wrong" in found else "")


def main(words: Sequence[str] = ()) -> None:
    """Print the table; exit with 1 if a fault was not verified."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.nemeses")
    parser.add_argument("where", nargs="*", metavar="SYSTEM:BACKEND", default=list(ON))
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--faults", default="", help="only these families")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--only", help=argparse.SUPPRESS)
    given = parser.parse_args(list(words))
    if given.only:
        measure_in_this_process(given.only, given.nodes, given.faults, given.rounds)
        return
    print("| fault | kind | system | backend | verified | inject, ms | verify, ms | heal, ms |")
    print("|---|---|---|---|---|---|---|---|", flush=True)
    failed = False
    for where in given.where:
        for found in rows(where, words):
            failed = failed or "wrong" in found
            print(show(where, found), flush=True)
    if failed:
        sys.exit(1)


if __name__ == "__main__":
    main(sys.argv[1:])
