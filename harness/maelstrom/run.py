"""One test of a program: start the nodes, run clients and partitions, wait, read, check and store."""

from __future__ import annotations

import asyncio
import math
import platform
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from pathlib import Path
from random import Random
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.config import RunRecord
from kingslayer.errors import ClusterError, ContractError, OpError
from kingslayer.generator import Generator, clients, nemesis, sequence, sleep, stagger, time_limit
from kingslayer.generator.base import fork
from kingslayer.harness.maelstrom.client import Client, Complaints, Connection
from kingslayer.harness.maelstrom.network import Body, Network, Packet
from kingslayer.harness.maelstrom.options import Options
from kingslayer.harness.maelstrom.partitions import Partitions, plan_partitions
from kingslayer.harness.maelstrom.processes import find_program, running_nodes
from kingslayer.harness.maelstrom.services import Service, services
from kingslayer.harness.maelstrom.statistics import statistics
from kingslayer.harness.maelstrom.trace import messages_of
from kingslayer.harness.maelstrom.workloads import WORKLOADS, checkers_for
from kingslayer.harness.run import store as files
from kingslayer.harness.run.judge import judge, ok_needed
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.runner import PROGRESS_S, Observer, Progress, Result, conclude, record_end
from kingslayer.harness.run.stalls import LOOK_S, record_own_stalls
from kingslayer.harness.run.worker import Drive
from kingslayer.harness.signals import interrupt
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.signals.watchdog import Watchdog
from kingslayer.history import History
from kingslayer.nemesis.schedule.follow import follow
from kingslayer.op import FINAL, RUN
from kingslayer.traffic import Statistics
from kingslayer.verdict import Anomaly

JOURNAL: Final = "messages.jsonl"
INIT_S: Final = 10.0
"""How long a node may take to answer `init`. Each further node adds a second, since all start on one machine."""
FINAL_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class MaelstromResult(Result):
    """The result of a run, with its figures."""

    statistics: Statistics


def run(options: Options, store: Path, observer: Observer) -> MaelstromResult:
    """Test a program once, and store the run in `store`.

    Raises:
        UsageError: an option is wrong, or the program does not start.
        ContractError: a node ends or breaks the protocol, and no anomaly was found before.
        ClusterError: the store cannot be written.
    """
    find_program(options.bin)  # report a wrong path before anything is stored

    async def whole() -> MaelstromResult:
        stop = Stop()
        with interrupt.stopped_by_signals(stop, observer.warn, math.inf), interrupt.alarms_end(stop.set):
            return await _Run(options, store, observer, stop).execute()

    try:
        return interrupt.run(whole())
    except OSError as error:
        raise ClusterError(f"cannot do the run: {error}", "check the free space of --store, and `ulimit -n`") from error


class _Run:
    """The parts of one run. `execute` closes the files that they have open."""

    def __init__(self, options: Options, store: Path, observer: Observer, stop: Stop) -> None:
        self._options, self._observer, self._stop = options, observer, stop
        self._config = options.config()
        self._workload = WORKLOADS[options.workload](options)
        self._checkers = checkers_for(options)
        self._schedule = plan_partitions(self._config, options.names)
        self._random = Random(options.seed)  # noqa: S311 - reproducible, not secret
        self._services = services(fork(self._random))
        self._complaints = Complaints(observer.warn)
        self._folder = files.RunFolder.create(store, self._config.name())
        self._recorder = Recorder(self._folder.path / files.HISTORY)
        self._journal = (self._folder.path / JOURNAL).open("xb", buffering=1 << 16)
        self._network = Network(options, self._recorder.now_ns, self._journal, observer.phase, stop)
        self._network.receivers |= {name: partial(self._serve, each) for name, each in self._services.items()}
        self._partitions = Partitions(self._network, self._config.nodes)

    async def execute(self) -> MaelstromResult:
        options, stop, record = self._options, self._stop, self._about()
        with closing(self._recorder), self._journal, closing(self._network):
            self._observer.phase(f"starting {options.bin} as {', '.join(options.names)}")
            async with running_nodes(options, self._network, self._folder, self._observer.phase, stop):
                await interrupt.unless(stop, self._initialize())
                self._folder.write_json(files.RUN, record)
                with stop.on_error():
                    await self._drive()
            record_end(self._recorder, stop)
        self._observer.phase("checking the history")
        with Watchdog.computing():
            result = self._judge(record)
            conclude(result, stop, self._observer)
        return result

    def _about(self) -> RunRecord:
        return RunRecord(
            config=self._config,
            name=self._folder.path.parent.name,
            started=self._folder.path.name,
            nodes=dict.fromkeys(self._options.names, "a local process"),
            versions={"kingslayer": version("kingslayer"), "python": platform.python_version()},
            settings=msgspec.to_builtins(self._options),
            schedule=self._schedule,
            epoch_ns=time.time_ns() - self._recorder.now_ns(),
        )

    def _serve(self, service: Service, packet: Packet) -> None:
        message = packet.message
        request = msgspec.json.decode(message.body)
        if request.get("type") in service.types:
            reply = service.answer(message.src, request) | {"in_reply_to": request.get("msg_id")}
            self._network.send(message.dest, message.src, reply)
        else:
            self._complaints.add(packet, f"a request to {message.dest} of the type {' or '.join(service.types)}")

    async def _initialize(self) -> None:
        names = self._options.names
        await asyncio.gather(*(self._require(n, {"type": "init", "node_id": n, "node_ids": names}) for n in names))
        if request := self._workload.setup():
            await asyncio.gather(*(self._require(name, request) for name in names))

    async def _require(self, node: str, request: Body) -> None:
        """Send a request without which the test cannot begin."""
        kind, limit_s = request["type"], INIT_S + self._config.nodes - 1
        hint = f'print a reply with "{kind}_ok" and "in_reply_to", end the line, and flush stdout'
        hint += f"; the logs are in {self._folder.path / files.NODES}"
        try:
            async with asyncio.timeout(limit_s):
                await Connection(self._network, node, self._complaints).ask(request)
        except TimeoutError:
            raise ContractError(f'node {node} did not answer "{kind}" within {limit_s:g} s', hint) from None
        except OpError as error:
            raise ContractError(f'"{kind}" failed on {node}: {error}', hint) from None

    def _client(self, node: str) -> Client:
        return Client(Connection(self._network, node, self._complaints), self._workload.perform)

    async def _drive(self) -> None:
        config, names, faults = self._config, self._options.names, self._partitions
        drive = Drive(self._recorder, names, self._client, faults, config.concurrency, config.op_timeout_s)
        paced = stagger(1 / config.rate, self._workload.generator()) if config.rate else sleep(config.time_limit_s)
        main = nemesis(follow(self._schedule), time_limit(config.time_limit_s, paced))
        background = [asyncio.create_task(job) for job in (self._tell(), record_own_stalls(self._recorder))]
        what = f"{config.workload} for {config.time_limit_s:g} s, seed {config.seed}"
        self._observer.phase(f"running {what}; operations per second, by outcome:")
        try:
            await drive.run(main, self._random, self._stop)
            await drive.run(nemesis(sequence(faults.heals)), self._random, asyncio.Event())
            if config.rate and (final := self._workload.final()) and not self._stop.is_set():
                await self._finally(drive, final)
        finally:
            for task in background:
                task.cancel()

    async def _finally(self, drive: Drive, final: Generator) -> None:
        self._observer.phase(f"waiting {self._options.recovery_time:g} s for recovery, then doing the final reads")
        for _ in range(math.ceil(self._options.recovery_time / LOOK_S)):  # in steps, so that a stall does not count
            await asyncio.sleep(LOOK_S)
            if self._stop.is_set():
                return
        self._recorder.record(RUN, "invoke", FINAL, None, None, None)
        await drive.run(clients(time_limit(FINAL_S, final)), self._random, self._stop)
        if not self._stop.is_set():
            self._recorder.record(RUN, "ok", FINAL, None, None, None)

    async def _tell(self) -> None:
        while True:
            await asyncio.sleep(PROGRESS_S)
            seconds, active = self._recorder.now_ns() / 1e9, ["partition"] if self._network.cut else []
            self._observer.progress(Progress(seconds, self._config.time_limit_s, dict(self._recorder.clients), active))

    def _judge(self, record: RunRecord) -> MaelstromResult:
        history = self._folder.history()
        summary = judge(
            history,
            self._checkers,
            remarks=[*self._complaints.sentences.values()],
            interrupted=self._stop.is_set() and self._stop.error is None,
            min_ok=ok_needed(self._config),
            seed=self._config.seed,
            store=self._folder.path,
            warn=self._observer.warn,
        )
        firsts = {each.kind: each for each in reversed(summary.anomalies)}.values()
        with suppress(KeyboardInterrupt), interrupt.interruptible():  # the verdict stands without diagrams
            anomalies = (self._with_messages(each, history) if each in firsts else each for each in summary.anomalies)
            summary = replace(summary, anomalies=tuple(anomalies))
        figures = statistics(history, self._network, self._workload.stable_latencies_ns(history))
        return MaelstromResult(self._folder, history, replace(summary, statistics=figures), record, figures)

    def _with_messages(self, anomaly: Anomaly, history: History) -> Anomaly:
        with self._folder.open(JOURNAL) as lines:
            journal = map(msgspec.json.Decoder(Packet).decode, lines)
            messages = messages_of(anomaly, history, journal, {*self._options.names}, self._services)
        return replace(anomaly, messages=messages)
