"""The configuration of a run, the schedule of its faults, and the record in run.json."""

from __future__ import annotations

import math
import shlex
from collections.abc import Sequence
from typing import Any

import msgspec

from kingslayer.errors import UsageError

MAELSTROM = "maelstrom"
"""The `system` of the runs of `kingslayer maelstrom test`."""


class RunConfig(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a run. The same settings, with the same seed, plan the same operations and faults.

    Attributes:
        system: its name without the version, or "module:Class" for a system of your own.
        version: of the system. "" is its default.
        nodes: number of nodes.
        backend: where the nodes run. "" chooses the first backend that works.
        hosts: for the backend ssh, the names of the machines, or a file that describes them.
        workload: name of the workload.
        nemesis: families of faults; empty for a run without faults. "common" stands for partition, pause and kill, and
            "all" for every family, without those that the run cannot have. Or one file in the schedule language
            (docs/how-to-schedule.md), whose name ends with .toml.
        time_limit_s: how long the clients run, without the start, the last heals and the final operations.
        concurrency: number of clients.
        rate: operations per second of all clients together. 0 is no limit.
        op_timeout_s: after this time an operation is cancelled, and its outcome is unknown.
        interval_s: average time from one fault to the next.
        seed: of all random choices.
        facets: chosen varieties of facets, such as {"lock": "recipe"}.
        options: of the workload and of the system, such as {"reads": "serializable"}.
        client_processes: number of processes that hold the clients. 0 keeps them in the harness, unless a fault
            freezes them.
        schedule: file with the exact faults of the run. "" plans them from the seed.
        replay: the command line of a run that `kingslayer run` cannot do.
    """

    system: str
    version: str = ""
    nodes: int = 5
    backend: str = ""
    hosts: str = ""
    workload: str = "register"
    nemesis: tuple[str, ...] = ()
    time_limit_s: float = 60.0
    concurrency: int = 20
    rate: float = 500.0
    op_timeout_s: float = 1.0
    interval_s: float = 6.0
    seed: int = 0
    facets: dict[str, str] = {}
    options: dict[str, Any] = {}
    client_processes: int = 0
    schedule: str = ""
    replay: str = ""

    def __post_init__(self) -> None:
        """Refuse times and rates that are no number, negative or without end.

        Raises:
            UsageError: there is one.
        """
        for name in ("time_limit_s", "rate", "op_timeout_s", "interval_s"):
            value = getattr(self, name)
            if not 0 <= value < math.inf:
                raise UsageError(f"the {name.removesuffix('_s').replace('_', ' ')} is {value}", "give a finite number")

    def name(self) -> str:
        """Return what the run tests, such as etcd-3.5.1-register."""
        return f"{self.system.rpartition(':')[2]}-{self.version}-{self.workload}"

    def node_names(self) -> list[str]:
        """Return the names of the nodes: n1, n2, …"""
        return [f"n{number}" for number in range(1, self.nodes + 1)]

    def facet(self, name: str) -> str:
        """Return the name of a facet in its chosen variety, such as "lock=recipe"."""
        return f"{name}={self.facets[name]}" if name in self.facets else name

    def command(self) -> str:
        """Return the command line that replays this run."""
        if self.replay:
            return self.replay
        name = f"{self.system}:{self.version}" if self.version else self.system
        words = ["kingslayer", "run", name, "--nodes", str(self.nodes), "--workload", self.workload]
        if self.nemesis or not self.schedule:
            words += ["--nemesis", ",".join(self.nemesis) or "none"]
        words += ["--time-limit", f"{self.time_limit_s:.15g}", "--concurrency", str(self.concurrency)]
        words += ["--rate", f"{self.rate:.15g}", "--op-timeout", f"{self.op_timeout_s:.15g}"]
        words += ["--interval", f"{self.interval_s:.15g}", "--seed", str(self.seed)]
        if self.backend:
            words += ["--backend", self.backend]
        if self.hosts:
            words += ["--hosts", self.hosts]
        if self.client_processes:
            words += ["--client-processes", str(self.client_processes)]
        if self.schedule:
            words += ["--schedule", self.schedule]
        for facet, variety in self.facets.items():
            words += ["--facet", f"{facet}={variety}"]
        for option, value in self.options.items():
            words += ["--option", f"{option}={value}"]
        return shlex.join(words)


def families(nemesis: str | Sequence[str]) -> tuple[str, ...]:
    """Return the families of faults in "partition,kill" or in a sequence of names. "none" is no family."""
    names = nemesis.split(",") if isinstance(nemesis, str) else nemesis
    return tuple(dict.fromkeys(name for name in map(str.strip, names) if name and name != "none"))


class When(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The moment at which a fault is injected, instead of a fixed time.

    Attributes:
        moment: a name from kingslayer.nemesis.schedule.moments, such as "became leader".
        pattern: regular expression for a new line in a node's log; only for the moment "log line".
        delay_ms: time from the moment to the injection.
        lasts_s: time from the injection to the heal.
    """

    moment: str
    pattern: str = ""
    delay_ms: float = 0.0
    lasts_s: float


class Step(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One fault of a schedule, with times in seconds since the clients' start.

    Attributes:
        fault: number of the fault, from 0.
        kind: family of the fault, such as "partition".
        start_s: when the fault is injected. With `when`: when the wait for the moment begins.
        stop_s: when the fault is healed. With `when`: at the latest, so the wait ends early enough for the delay and
            the length of the fault.
        params: parameters of the family, such as shape, target and nodes. Among the nodes, "leader" stands for the
            leader at the time of the injection, and "moment" for the node on which the moment was seen.
        when: the moment at which the fault is injected; None: at `start_s`.
    """

    fault: int
    kind: str
    start_s: float
    stop_s: float
    params: dict[str, Any] = {}
    when: When | None = None


class Schedule(msgspec.Struct, frozen=True):
    """All faults of a run. It is stored as schedule.json, and `--schedule` replays it."""

    steps: tuple[Step, ...] = ()


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of run.json.

    Attributes:
        config: of the run, with all defaults filled in.
        name, started: the run is stored in store/<name>/<started>.
        nodes: address of each node by its name.
        versions: of kingslayer, Python, the Linux kernel, the backend and the system.
        settings: of the servers, as far as they were drawn from the seed; or the options of a Maelstrom test.
        schedule: the planned faults.
        epoch_ns: CLOCK_REALTIME at time 0 of the history, to compare it with the nodes' logs.
    """

    config: RunConfig
    name: str
    started: str
    nodes: dict[str, str] = {}
    versions: dict[str, str] = {}
    settings: dict[str, Any] = {}
    schedule: Schedule = Schedule()
    epoch_ns: int = 0
