"""The options of a test. Names and defaults are those of Maelstrom's flags."""

from __future__ import annotations

import re
import secrets
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import CLIENTS_MAX, NODES_MAX, RUN_S_MAX
from kingslayer.options.option import Option, options_of, read_values, split_names
from kingslayer.text.quoting import command_line

SYSTEM: Final = "maelstrom"
"""The `subject` and the `system` in the configuration of such a run."""

Workload = Literal[
    "echo", "unique-ids", "broadcast", "g-set", "g-counter", "pn-counter", "lin-kv", "txn-list-append",
    "txn-rw-register", "kafka",
]  # fmt: skip
Topology = Literal["grid", "line", "tree", "tree2", "tree3", "tree4", "total"]
_AMOUNT: Final = partial(Option, least=0, most=1_000_000)
_SECONDS: Final = partial(Option, metavar="SECONDS", least=0.1, most=RUN_S_MAX)
_SHARE: Final = partial(Option, metavar="SHARE", least=0, most=1)


class Options(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All settings of a test. Flags, the fixture's keywords, a night's table and the replay line derive from them."""

    workload: Annotated[Workload, Option("What the clients do.", "NAME")] = "lin-kv"
    bin: Annotated[str, Option("The program of a node.", "FILE", is_path=True)]
    args: tuple[str, ...] = ()
    nodes: Annotated[str, Option("Names of the nodes, without --node-count.", "NAMES")] = "n1,n2,n3,n4,n5"
    node_count: Annotated[int | None, Option("Number of nodes, named n0, n1, …", least=1, most=NODES_MAX)] = None
    concurrency: Annotated[str, Option("Number of clients; 2n is two for each node.")] = "1n"
    time_limit: Annotated[float, _SECONDS("How long clients send requests.")] = 60.0
    recovery_time: Annotated[float, _SECONDS("Quiet time before the final reads.", least=0)] = 10.0
    rate: Annotated[float, _AMOUNT("Requests per second, of all clients together.")] = 5.0
    latency: Annotated[float, _AMOUNT("Mean delay of messages between servers.", "MS")] = 0.0
    latency_dist: Annotated[
        Literal["constant", "uniform", "exponential"], Option("The distribution of the delays.", "NAME")
    ] = "constant"
    loss: Annotated[float, _SHARE("Fraction of the messages between nodes that are lost.")] = 0.0
    nemesis: Annotated[str, Option("The faults to inject, separated by commas.", "FAULTS", alias="faults")] = "none"
    nemesis_interval: Annotated[float, _SECONDS("Approximate length of faults, and of the pauses between.")] = 10.0
    schedule: Annotated[
        str, Option("Inject exactly the faults in this file, such as a run's schedule.json.", "FILE", is_path=True)
    ] = ""
    availability: Annotated[float, _SHARE("Fraction of the requests that must succeed: 0 to 1, or total.")] = 0.0
    consistency_models: Annotated[str, Option("Isolation levels to check.", "NAMES")] = "strict-serializable"
    topology: Annotated[Topology, Option("Which nodes are neighbours in the workload broadcast.", "NAME")] = "grid"
    key_count: Annotated[int, Option("Keys in use at a time, in transactions and kafka.", least=1, most=1000)] = 10
    max_txn_length: Annotated[int, Option("Maximum number of reads and writes in a transaction.", least=1)] = 4
    max_writes_per_key: Annotated[int, Option("Replace a key with a new one after this many writes.", least=1)] = 16
    log_stderr: Annotated[bool, Option("Print what the nodes log.")] = False
    log_net_send: Annotated[bool, Option("Print each message when it is sent.")] = False
    log_net_recv: Annotated[bool, Option("Print each message when it arrives.")] = False
    seed: Annotated[int, Option("Seed of requests, delays, losses and faults.", by_default="a new one")]

    def __post_init__(self) -> None:
        names = self.names
        if len({*names}) < len(names) or not all(re.fullmatch(r"(?!c\d+$)\w+", name) for name in names):
            raise UsageError(
                f"--nodes {self.nodes} is not valid",
                "give unique names of letters, digits and underscores, such as n1,n2,n3; c1, c2 and so on "
                "are reserved for clients",
            )
        if not re.fullmatch(r"[1-9]\d{0,8}n?", str(self.concurrency)):
            hint = "give a number of clients, such as 10, or 2n for two on each node"
            raise UsageError(f"--concurrency {self.concurrency} is not valid", hint)

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Options:
        """Return the options with these values. A number may be a string, and None stands for the default.

        Raises:
            UsageError: a name or a value is wrong.
        """
        raw = {name: value for name, value in given.items() if name != "args"}
        raw |= {"availability": 1.0} if raw.get("availability") == "total" else {}
        raw |= {"concurrency": str(raw["concurrency"])} if type(raw.get("concurrency")) is int else {}

        values = {"seed": secrets.randbelow(10**6)} | read_values(OPTIONS, raw, lambda option: option.flag)
        if "bin" not in values:
            raise UsageError("no node program was given to test", "give its path with --bin")
        if not isinstance(args := given.get("args") or (), list | tuple):
            raise UsageError(f"args={args} is not a list", 'write it like ["-v", "2"]')
        return cls(args=tuple(map(str, args)), **values)

    @classmethod
    def of(cls, config: RunConfig) -> Options:
        """Return the options of a run, with the changes that were made to its configuration."""
        options = cls.parse({"bin": ""} | config.subject_options)
        if config.nodes != len(options.names):
            names = ",".join(options.names[: config.nodes])
            options = replace(options, **{"node_count": config.nodes} if options.node_count else {"nodes": names})
        if config.concurrency != options.clients:
            options = replace(options, concurrency=str(config.concurrency))
        nemesis = ",".join(config.nemesis) or "none"
        changes = {"time_limit": config.time_limit_s, "seed": config.seed, "schedule": config.schedule}
        return replace(options, nemesis=nemesis, **changes)

    @property
    def names(self) -> list[str]:
        """The names of the nodes."""
        if self.node_count:
            return [f"n{number}" for number in range(self.node_count)]
        return [name.strip() for name in self.nodes.split(",")]

    @property
    def clients(self) -> int:
        """The number of clients."""
        count, per_node, _ = str(self.concurrency).partition("n")
        return int(count) * (len(self.names) if per_node else 1)

    def given(self) -> dict[str, Any]:
        """Return the options that differ from their defaults, by key."""
        return {key: value for key, option in OPTIONS.items() if (value := getattr(self, key)) != option.default}

    def command(self) -> str:
        """Return the command line that repeats the test."""
        flags = (word for key, value in self.given().items() for word in OPTIONS[key].words(value))
        words = ["kingslayer", "maelstrom", "test", *flags]
        return command_line([*words, "--", *self.args] if self.args else words)

    def config(self) -> RunConfig:
        """Return the test as the configuration of a run.

        Raises:
            UsageError: it has too many nodes or clients. A stored run of an earlier release may have more.
        """
        if len(self.names) > NODES_MAX:
            raise UsageError(
                f"--nodes lists {len(self.names):,} nodes, which is too many", f"give at most {NODES_MAX:,}"
            )
        if self.clients > CLIENTS_MAX:
            what = f"--concurrency {self.concurrency} would start {self.clients:,} clients, which is too many"
            raise UsageError(what, f"give at most {CLIENTS_MAX:,} for all nodes together")
        return RunConfig(
            subject=SYSTEM,
            subject_options=msgspec.to_builtins(self),
            system=SYSTEM,
            version=Path(self.bin).name,
            nodes=len(self.names),
            schedule=self.schedule,
            workload=self.workload,
            nemesis=split_names(self.nemesis),
            time_limit_s=self.time_limit,
            concurrency=self.clients,
            rate=self.rate,
            op_timeout_s=max(1.0, 10 * self.latency / 1000) if self.workload == "lin-kv" else 5.0,
            interval_s=2 * self.nemesis_interval,  # Maelstrom counts the heal as an operation of its own
            seed=self.seed,
            replay=self.command(),
        )


OPTIONS: Final = options_of(Options)
