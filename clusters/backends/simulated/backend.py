"""The backend `simulated` for systems whose servers are programs: each node is a simulated machine."""

from __future__ import annotations

import asyncio
import re
import shutil
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final, NoReturn

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.nodes import DataFile, Node, Root, ServerEnd
from kingslayer.api.parts import Probes
from kingslayer.clusters.agent.data_files import data_files
from kingslayer.clusters.agent.processes import OUTPUT_BYTES
from kingslayer.clusters.backends import leftovers
from kingslayer.clusters.backends.active_runs import ActiveRun
from kingslayer.clusters.backends.in_process import MemoryBackend, MemoryNode, Network
from kingslayer.clusters.backends.simulated.clock import Clock
from kingslayer.clusters.backends.simulated.disk import Disk, Files
from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.clusters.backends.simulated.names import Host, SimulatedResolver, importing_on
from kingslayer.clusters.backends.simulated.packets import CLIENTS, Interface, PacketLink
from kingslayer.clusters.backends.simulated.process import SimulatedProcess
from kingslayer.clusters.backends.simulated.programs import program_of
from kingslayer.clusters.backends.simulated.storage import Storage
from kingslayer.platforms import IS_POSIX
from kingslayer.platforms.signals import SIGCONT

FIRST_PORT: Final = 32768
_ADDRESS: Final = re.compile(r" at 0x[0-9a-f]+(?=>)")


class SimulatedNetwork(Network):
    """Implements tcp.SimulatedLinks."""

    def __init__(self, loop: SimulatedLoop) -> None:
        super().__init__()
        self.loop = loop
        self.random = loop.random
        self.ports: Iterator[int] = count(FIRST_PORT)
        self.links: defaultdict[tuple[str, str], PacketLink] = defaultdict(lambda: PacketLink(loop.random))
        self.processes: dict[str, SimulatedProcess] = {}
        self.addresses: dict[str, str] = {}  # by host name
        self.client_resolver = SimulatedResolver(self.addresses)
        self._calls: list[Callable[[], None]] = []

    def when_changed(self, call: Callable[[], None]) -> None:
        self._calls.append(call)

    def touch(self) -> None:
        super().touch()
        calls = self._calls
        self._calls = []
        for call in calls:
            call()


class SimulatedNode(MemoryNode):
    """A machine with clocks, a disk and links. Its server is a simulated process."""

    def __init__(self, network: SimulatedNetwork, name: str, ip: str, folder: Path) -> None:
        super().__init__(network, name, ip)
        self.folder = str(folder)
        network.addresses[name] = ip
        self.host = Host(name, network.addresses, folder.with_name(f"{name}.etc"))
        self.host.write_files()
        self.resolver = self.host.resolver
        self._loop = network.loop
        self._processes = network.processes
        self._ends: list[tuple[float, ServerEnd]] = []
        self._born_s = 0.0
        self._log_start = 0
        self._misuse: asyncio.Future[ContractError] = self._loop.create_future()
        self._storage = Storage(folder.parent)
        self.links = Interface(ip, network.links, network.touch)
        self.probes = self.links
        self.packets = self.links
        boot_s = self._loop.random.uniform(0, 1e6)
        self.clock = Clock(self._loop, boot_s, lambda: self._process.context if self._process else None)
        self.files = Files(self.folder, self._storage)
        tester = self._new_process()  # makes the test writes that verify disk faults
        tester.folder = tester.folder.parent  # its file must not be among those of the server
        self.disk = Disk(tester, folder.with_suffix(".test"), lambda: self._become("dead"))
        self.flush_delay = self.disk

    @property
    def _process(self) -> SimulatedProcess | None:
        return self._processes.get(self.ip)

    def _new_process(self) -> SimulatedProcess:
        return SimulatedProcess(
            self._loop, self, self.clock, self._storage, f"{self._loop.seed} {self.name} {self.starts}"
        )

    async def start(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        log: str = "server.log",
        root: Root | None = None,
        beside: Sequence[str] = (),
    ) -> int:
        with importing_on(self.host):
            program, arguments, modules = program_of(argv)
        Path(self.folder).mkdir(exist_ok=True)  # first, because a node whose start fails must not count as running
        command_without_arguments = argv[: len(argv) - len(arguments)]
        await super().start(command_without_arguments, env=env, log=log, root=root, beside=beside)
        born_s = self._loop.now_s
        self._log_start = await self.size(log)
        self._born_s = born_s
        process = self._new_process()
        self._processes[self.ip] = process
        process.start(program(arguments, env or {}), modules)
        return self.starts

    async def signal(self, number: int) -> None:
        """Pass a signal to the program's handler. Without a handler, and for SIGCONT, apply the default action."""
        if number == SIGCONT or not (self._process and self._process.signal(number)):
            await super().signal(number)

    async def run(self, argv: Sequence[str], *, timeout_s: float = 10.0) -> tuple[int, str]:
        """Delete a folder, or answer like a shell that does not know the command."""
        if [*argv[:2]] != ["rm", "-rf"]:
            return await super().run(argv)
        shutil.rmtree(argv[2], ignore_errors=True)
        return 0, ""

    async def wipe(self) -> None:
        await super().wipe()
        self._ends.clear()
        self.resolver.misled_names.clear()
        self._storage.flush_all()
        shutil.rmtree(self.folder, ignore_errors=True)

    async def ends(self) -> Sequence[ServerEnd]:
        now_s = self._loop.now_s
        return [end._replace(ago_ns=round((now_s - end_s) * 1e9)) for end_s, end in self._ends]

    async def data_files(self) -> Sequence[DataFile]:
        return [DataFile(*file) for file in data_files(self.folder)]

    async def read_data(self, path: str, size: int) -> bytes:
        return Path(self.folder, path).read_bytes()[:size]

    async def condition(self) -> Mapping[str, Sequence[str]]:
        shaped = [(await read_shape()).links for read_shape in (self.packets.shaped, self.packets.shaped_clients)]
        return {**await super().condition(), "rules": [*await self.links.dropped(), *shaped[0], *shaped[1]]}

    async def lost(self) -> NoReturn:
        """Wait until the program makes a call that cannot be simulated, and raise the ContractError about it."""
        raise await asyncio.shield(self._misuse)

    def log(self, line: str) -> None:
        """See process.SimulatedMachine."""
        super().log(self._repeatable(line))

    def _repeatable(self, text: str) -> str:
        """Remove the folder's path and memory addresses from text. They vary by run, and the history may quote them."""
        return _ADDRESS.sub("", text.replace(self.folder, self.name))

    def ended(self, code: int, exception: str = "") -> None:
        """Record that the program has exited by itself. An exit after a call that cannot be simulated is no crash."""
        if not self._misuse.done():
            now_s = self._loop.now_s
            output = self._files[self._log][self._log_start :][-OUTPUT_BYTES:]
            lived_ns = round((now_s - self._born_s) * 1e9)
            text = output.decode(errors="replace")
            self._ends.append((now_s, ServerEnd(0, code, self._repeatable(exception), lived_ns, text)))
        self._become("dead")

    def misused(self, what: str, instead: str) -> None:
        """Let `lost` raise an error about the first call that cannot be simulated."""
        if not self._misuse.done():
            self._misuse.set_result(
                ContractError(f"{self.name}: {what}", f"use {instead} (`kingslayer docs simulator`)")
            )

    def _become(self, state: str) -> None:
        if self._process and state == "dead":
            self._processes.pop(self.ip).end()
        elif self._process and state != self._state:
            self._process.stop() if state == "paused" else self._process.resume()
        super()._become(state)


@dataclass
class _Harness:
    """Implements kingslayer.api.parts.Endpoint."""

    ip: str
    probes: Probes
    resolver: SimulatedResolver


class SimulatedBackend(MemoryBackend):
    """Implements kingslayer.api.protocols.Backend with simulated machines."""

    _network: SimulatedNetwork
    _files: ActiveRun | None = None

    def __init__(self, run_id: str) -> None:
        super().__init__(run_id)
        self._run_id = run_id
        for part in ("packets", "clock", "disk", "flush_delay", "files", "resolver"):
            del self.lacks[part]
        self.lacks["address"] = "simulated nodes keep their addresses"

    async def up(self, names: Sequence[str], paths: Sequence[Path], parts: Collection[str] = ()) -> list[Node]:
        if not isinstance(loop := asyncio.get_running_loop(), SimulatedLoop):
            hint = 'use another backend, or start the run with `kingslayer run` or run_workload(backend="simulated")'
            raise UsageError(
                "the simulated backend cannot be used in an ordinary event loop, because it needs virtual time", hint
            )
        if IS_POSIX:  # Windows has no locks that tell killed runs from active ones
            leftovers.sweep_files()
        self._files = self._files or ActiveRun(self._run_id)
        loop.links = SimulatedNetwork(loop)
        self._network = loop.links
        interface = Interface(CLIENTS, self._network.links, self._network.touch)
        self.harness = _Harness(CLIENTS, interface, self._network.client_resolver)
        return await super().up(names, paths, parts)

    def _node(self, name: str, ip: str) -> MemoryNode:
        assert self._files is not None
        return SimulatedNode(self._network, name, ip, self._files.nodes / name)

    async def down(self) -> None:
        await super().down()
        if self._files is not None:
            self._files.end()
            self._files = None
