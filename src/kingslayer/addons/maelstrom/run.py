"""A program that speaks Maelstrom's protocol as the subject of a run: its nodes, their network, the final reads."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.maelstrom.client import Complaints, MaelstromClient, MaelstromConnection
from kingslayer.addons.maelstrom.criteria import criteria
from kingslayer.addons.maelstrom.faults import plan_faults
from kingslayer.addons.maelstrom.network import Body, MaelstromNetwork, Packet
from kingslayer.addons.maelstrom.nodes import ProgramGroup
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.processes import Processes, find_program
from kingslayer.addons.maelstrom.results import store_results
from kingslayer.addons.maelstrom.services import MaelstromService, services
from kingslayer.addons.maelstrom.statistics import statistics, storm
from kingslayer.addons.maelstrom.trace import first_messages, messages_of
from kingslayer.addons.maelstrom.tracebacks import traceback_remarks
from kingslayer.addons.maelstrom.workloads import WORKLOADS, checkers_for
from kingslayer.api.errors import ClusterError, ContractError, OpError
from kingslayer.generator import Generator, clients, sleep, time_limit
from kingslayer.generator.base import fork
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run import store as files
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.observer import Observer, Result
from kingslayer.harness.run.remarks import stall_remarks
from kingslayer.harness.run.runner import Run, Started, Subject, paced
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.signals.computing import interruptible
from kingslayer.harness.run.stalls import LOOK_S
from kingslayer.harness.run.worker import Drive
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN
from kingslayer.history.traffic import Statistics
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.nemesis import Nemesis
from kingslayer.options.config import RunRecord
from kingslayer.platforms.needs import require_posix

JOURNAL: Final = "messages.jsonl"
INIT_S: Final = 10.0
"""How long a node may take to answer `init`. Each further node adds a second, since all start on one machine."""
FINAL_S: Final = 30.0
_DASHES: Final = (*"\u2010\u2011\u2012\u2013\u2014\u2212", "-\u2013", "-\u2014")
"""What word processors and web pages make of the hyphens of a flag."""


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

    try:
        result = Run(_Programs(options), store, observer, report=write_report).complete(blocked_s=math.inf)
        figures = result.summary.statistics
        assert isinstance(figures, Statistics)
        store_results(result, figures, store)
    except OSError as error:
        raise ClusterError(f"the run failed: {error}", "check the free space of --store, and `ulimit -n`") from error
    return MaelstromResult(result.folder, result.history, result.summary, result.record, figures)


class _Programs(Subject):
    """The nodes of one test as local processes, and the network between them."""

    def __init__(self, options: Options) -> None:
        require_posix("a Maelstrom program")
        self.config = options.config()
        self.schedule = plan_faults(self.config, options.names)
        self._options = options
        self._workload = WORKLOADS[options.workload](options)
        self._first_requests = [{"type": "init", "node_ids": options.names}, *filter(None, [self._workload.setup()])]
        checkers_for(options)  # report a wrong consistency model before anything is stored

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        options = self._options
        show = run.observer.phase
        self._folder = run.folder
        self._services = services(fork(run.random))
        self._complaints = Complaints(run.observer.warn)
        for word in options.args:
            if word.startswith(_DASHES):
                what = (
                    f"{word} begins with a typographic dash, so it is not a flag, and goes to the nodes as an argument"
                )
                self._complaints.remark(word, f"{what}; type it as --{word.lstrip(''.join(_DASHES) + '-')}")

        with (run.folder.path / JOURNAL).open("xb", buffering=1 << 16) as journal:
            network = MaelstromNetwork(options, run.recorder.now_ns, journal, show, run.stop)
            self._network = network
            network.receivers |= {name: partial(self._serve, service) for name, service in self._services.items()}
            show(f"starting {options.bin} as {', '.join(options.names)}")
            with closing(network):
                async with Processes(options, network, run.folder, show, run.stop) as processes:
                    await processes.start_all()
                    await interrupt.unless(run.stop, self._initialize())
                    nodes = dict.fromkeys(options.names, "a local process")
                    faults = Nemesis(ProgramGroup(network, processes, self._rejoin))
                    yield Started(nodes, faults, settings=msgspec.to_builtins(options))

    def _serve(self, service: MaelstromService, packet: Packet) -> None:
        """Answer a node's request to one of Maelstrom's services, such as lin-kv."""
        message = packet.message
        request = msgspec.json.decode(message.body)
        if request.get("type") in service.types:
            reply = service.answer(message.src, request) | {"in_reply_to": request.get("msg_id")}
            self._network.send(message.dest, message.src, reply)
        else:
            self._complaints.add(packet, f"a request to {message.dest} of the type {' or '.join(service.types)}")

    async def _initialize(self) -> None:
        connections = {name: self._connect(name) for name in self._options.names}
        for request in self._first_requests:
            await asyncio.gather(
                *(self._require(connection, name, request) for name, connection in connections.items())
            )

    async def _rejoin(self, name: str) -> None:
        """Initialize a node that was started again. Clients reach it only afterwards."""
        connection = self._connect(name)
        self._network.reconnect(name, connection.name)
        for request in self._first_requests:
            await self._require(connection, name, request)
        self._network.admit_clients(name)

    def _connect(self, node: str) -> MaelstromConnection:
        return MaelstromConnection(self._network, node, self._complaints)

    async def _require(self, connection: MaelstromConnection, node: str, request: Body) -> None:
        """Send a request without which the test cannot begin."""
        kind = request["type"]
        limit_s = INIT_S + self.config.nodes - 1
        hint = f'print a reply with "{kind}_ok" and "in_reply_to", end the line, and flush stdout'
        hint += f"; the logs are in {self._folder.path / files.NODES}"
        try:
            async with asyncio.timeout(limit_s):
                await connection.ask(request | {"node_id": node} if kind == "init" else request)
        except TimeoutError:
            what = f'node {node} did not answer "{kind}" within {limit_s:g} s'
        except OpError as error:
            what = f'"{kind}" failed on {node}: {error}'
        else:
            return
        traceback_or_hint = next(iter(traceback_remarks(self._folder, [node])), hint)
        raise ContractError(what, traceback_or_hint)

    def client(self, node: str) -> MaelstromClient:
        return MaelstromClient(self._connect(node), self._workload.perform)

    def generator(self, run: Run) -> Generator:
        config = self.config
        return paced(config, self._workload.generator() if config.rate else sleep(config.time_limit_s))

    async def finish(self, run: Run, drive: Drive) -> None:
        if not self.config.rate or not (final := self._workload.final()) or run.stop.is_set():
            return
        run.observer.phase(f"waiting {self._options.recovery_time:g} s for recovery, then doing the final reads")
        for _ in range(math.ceil(self._options.recovery_time / LOOK_S)):  # in steps, so that a stall does not count
            await asyncio.sleep(LOOK_S)
            if run.stop.is_set():
                return
        run.recorder.record(RUN, "invoke", FINAL, None, None, None)
        await drive.run(clients(time_limit(FINAL_S, final)), run.random, run.stop)
        if not run.stop.is_set():
            run.recorder.record(RUN, "ok", FINAL, None, None, None)

    def criteria(self, record: RunRecord) -> Criteria:
        return criteria(record)._replace(remarks=[*self._complaints.sentences.values()])

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """Add statistics, message diagrams and tracebacks to the summary.

        A remark on a storm of messages replaces the remarks on stalls, which would blame the machine.
        """
        figures = statistics(history, self._network, self._workload.stable_latencies_ns(history))
        first_of_each_kind = {anomaly.kind: anomaly for anomaly in reversed(summary.anomalies)}.values()
        with suppress(KeyboardInterrupt), interruptible():  # the verdict stands without diagrams
            anomalies = (
                self._with_messages(anomaly, history) if anomaly in first_of_each_kind else anomaly
                for anomaly in summary.anomalies
            )
            summary = replace(summary, anomalies=tuple(anomalies))
            if not summary.anomalies:
                with self._journal() as journal:
                    figures = replace(figures, first_messages=first_messages(history, journal))

        stalled = stall_remarks(history)
        if (stalled or summary.verdict != "valid") and (storm_remark := storm(figures)):
            summary = replace(
                summary, reasons=(storm_remark, *(reason for reason in summary.reasons if reason not in stalled))
            )
        tracebacks = traceback_remarks(self._folder, self._options.names) if summary.verdict != "valid" else []
        return replace(summary, statistics=figures, reasons=(*tracebacks, *summary.reasons))

    def _with_messages(self, anomaly: Anomaly, history: History) -> Anomaly:
        with self._journal() as journal:
            messages = messages_of(anomaly, history, journal, {*self._options.names}, self._services)
        return replace(anomaly, messages=messages)

    @contextmanager
    def _journal(self) -> Iterator[Iterator[Packet]]:
        with self._folder.open(JOURNAL) as lines:
            yield map(msgspec.json.Decoder(Packet).decode, lines)
