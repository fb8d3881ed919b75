"""The node's process: it connects the replica to its disk, to the other nodes and to clients."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Final

from kingslayer.coordinator.node.disk import DiskWrite, NodeFile
from kingslayer.coordinator.node.health import TICK_S
from kingslayer.coordinator.node.http import AcceptedConnection, HttpServer
from kingslayer.coordinator.node.messages import ForwardedWrites, Refusal
from kingslayer.coordinator.node.peers import Identity, Peers, Receiver
from kingslayer.coordinator.node.replica import Difference, Replica, StepOutput
from kingslayer.coordinator.node.wire import PeerMessage
from kingslayer.coordinator.raft.contract import RaftRole
from kingslayer.coordinator.raft.members import Configuration

HAND_OVER_S: Final = 0.5
COMPLAINTS_MAX: Final = 100


class RemovedError(Exception):
    """This node is no longer a member of the cluster."""


class RunningNode:
    """A running node.

    Args:
        replica: the node itself.
        disk: its file.
        identity: what it says of itself to other nodes.
        log: called with one line for each event that people may want to know.
    """

    def __init__(
        self, replica: Replica, disk: NodeFile, identity: Identity, secret: str, log: Callable[[str], None]
    ) -> None:
        self._replica = replica
        self._disk = disk
        self._identity = identity
        self._peers = Peers(identity, self._complain, self._finish)
        self._clients = HttpServer(replica, secret, self._wake)
        self._log = log
        self._complaints: set[str] = set()
        self._loop = asyncio.get_running_loop()
        self._writing: list[StepOutput] = []
        self._thread = ThreadPoolExecutor(1)
        self._is_flushing = False
        self._is_awake = False
        self._over: asyncio.Future[None] = self._loop.create_future()
        self._told: tuple[RaftRole, int, int | None] | None = None
        self._difference: Difference | None = None
        self._installed = 0
        self._members = Configuration()

    async def run(self, ip: str, port: int, client_port: int) -> None:
        """Serve until `end`.

        Args:
            ip: the address.
            port: for other nodes.
            client_port: for clients.

        Raises:
            RemovedError: this node was removed from the cluster.
            OSError: a port cannot be used, or the disk failed.
        """
        listen = self._loop.create_server
        receiver = partial(Receiver, self._identity, self._peers.meet, self._receive, self._complain)
        with (
            closing(await listen(receiver, ip, port)),
            closing(await listen(partial(AcceptedConnection, self._clients), ip, client_port)),
        ):
            self._log(f"serving clients at {ip}:{client_port}")
            self._tick()
            await self._over

    async def end(self) -> None:
        """Stop this node. A leader first waits up to HAND_OVER_S for another node to take over."""
        raft = self._replica.raft
        raft.hand_over()
        self._wake()
        with suppress(TimeoutError):
            async with asyncio.timeout(HAND_OVER_S):
                while raft.role is RaftRole.LEADER and raft.members.others:
                    await asyncio.sleep(TICK_S)
        self._finish(None)

    def _tick(self) -> None:
        self._loop.call_later(TICK_S, self._tick)
        self._replica.tick()
        if not self._replica.only_follows:
            self._wake()

    def _receive(self, source: int, message: PeerMessage) -> None:
        self._replica.receive(source, message)
        self._wake()

    def _wake(self) -> None:
        """Schedule one turn for all inputs of this iteration of the event loop."""
        if not self._is_awake:
            self._is_awake = True
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Run one turn of the replica, and carry out its messages, answers and disk writes."""
        self._is_awake = False
        if self._over.done():
            return
        try:
            turn = self._replica.turn(self._replica.parts.now_us)
            if turn.now:
                self._send(turn.now)
            for client, result in turn.answers:
                if isinstance(client, AcceptedConnection):
                    client.answer(result)
            if turn.changes is None:  # a snapshot has skipped changes
                self._clients.end_watches()
            elif turn.changes:
                self._clients.tell(turn.changes)
            if turn.vote is not None or turn.entries or turn.promises:
                self._writing.append(turn)
                self._flush()
            self._follow_changes()
        except Exception as error:  # a node that is wrong must not go on
            self._finish(error)

    def _follow_changes(self) -> None:
        """Act on changes of the role, the term, the leader and the members."""
        replica = self._replica
        raft = self._replica.raft
        if (status := (raft.role, raft.term, raft.leader)) != self._told:
            self._told = status
            self._log(f"{raft.role.value} in term {raft.term}, leader: {raft.leader or 'none'}")
        if replica.installed != self._installed:
            self._installed = replica.installed
            self._log(f"installed a snapshot up to entry {replica.installed}")
        if replica.difference is not self._difference:
            self._tell_difference()
        members = raft.members.now
        # A joining node first reads configurations from before it joined. Their members may be gone, so it skips them.
        if members is not self._members and replica.me in members.members:
            self._members = members
            self._peers.configure(members.members)
        if replica.is_removed:
            self._finish(RemovedError())

    def _send(self, messages: Sequence[tuple[int, PeerMessage]]) -> None:
        """Send messages to peers. Forwarded writes that certainly were not sent count as refused."""
        for target, message in messages:
            if not self._peers.send(target, message) and isinstance(message, ForwardedWrites):
                self._receive(target, Refusal(message.term, message.first, message.last))

    def _flush(self) -> None:
        """Write the unwritten turns to the disk, in a thread: the disk may be slow, and heartbeats must go on."""
        if self._is_flushing:
            return
        self._is_flushing = True
        turns = self._writing
        self._writing = []
        batch = [DiskWrite(turn.vote, turn.entries, turn.snapshot) for turn in turns if turn.vote or turn.entries]
        if not batch:
            self._flushed(turns)
            return
        future = self._loop.run_in_executor(self._thread, self._disk.write, batch)
        future.add_done_callback(partial(self._written, turns))

    def _written(self, written: list[StepOutput], done: asyncio.Future[None]) -> None:
        """Handle the end of a disk write. If the write failed, the node ends."""
        if done.cancelled():
            return
        if (error := done.exception()) is not None:
            self._finish(error)
            return
        self._flushed(written)

    def _flushed(self, written: list[StepOutput]) -> None:
        """Tell the replica that these turns are on the disk, and send the messages that waited for that."""
        self._is_flushing = False
        for turn in written:
            self._replica.stored(turn)
            self._send(turn.promises)
        if self._writing:
            self._flush()
        if not self._replica.only_follows:
            self._wake()

    def _finish(self, error: BaseException | None) -> None:
        """Make `run` return, or raise `error`. Only the first call counts."""
        if self._over.done():
            return
        if error is None:
            self._over.set_result(None)
        else:
            self._over.set_exception(error)

    def _complain(self, text: str) -> None:
        """Log what is wrong with another node, once: a node that is refused tries again and again."""
        if text not in self._complaints and len(self._complaints) < COMPLAINTS_MAX:
            self._complaints.add(text)
            self._log(text)

    def _tell_difference(self) -> None:
        """Log that this node's state is not the leader's. It goes on: nobody can tell which of the two is wrong."""
        diff = self._replica.difference
        if diff is not None and diff != self._difference:
            self._log(
                f"wrong state: after entry {diff.index} it differs from the state of the leader of term {diff.term}; "
                f"after entry {diff.equal} both were equal"
            )
        self._difference = diff
