"""A client on the network. It sends each request once, and checks the form of the reply."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.addons.maelstrom.network import HEADER, Body, MaelstromNetwork, Packet
from kingslayer.addons.maelstrom.processes import SHOWN_CHARS, malformed
from kingslayer.api.errors import Definite, Indefinite
from kingslayer.history.op import Call
from kingslayer.reports.words import cut

DEFINITE: Final = (1, 10, 11, 12, 14, 20, 21, 22, 30)
"""The error codes that say that a request did not take effect. After any other code, the outcome is unknown."""


class Refused(Definite):
    """A node answered with a definite error `code`."""

    def __init__(self, error: str, code: int) -> None:
        super().__init__(error)
        self.code = code


class Field(NamedTuple):
    """The member of a reply that holds the result: its name, its type for msgspec, and that type in words."""

    name: str
    kind: Any = Any
    words: str = "a value"


class Complaints:
    """Malformed messages that do not end the run, as they do not in Maelstrom. The first of each kind is kept.

    Args:
        warn: gets each sentence at once.
    """

    def __init__(self, warn: Callable[[str], None]) -> None:
        self.sentences: dict[str, str] = {}
        self._warn = warn

    def add(self, packet: Packet, expected: str) -> str:
        """Note that a message is not as expected, and return the sentence that says so."""
        return self.remark(expected, malformed(packet.sender, packet.line, bytes(packet.message.body), expected))

    def remark(self, kind: str, sentence: str) -> str:
        """Note a sentence unless there is one of this kind, and return it."""
        if kind not in self.sentences:
            self.sentences[kind] = sentence
            self._warn(sentence)
        return sentence


class MaelstromConnection:
    """One address on the network, from which requests go to one node, one at a time."""

    def __init__(self, network: MaelstromNetwork, node: str, complaints: Complaints) -> None:
        self._network = network
        self._node = node
        self._complaints = complaints
        self.name = network.add_client(self._receive)
        self._msg_id = 0
        self._reply: asyncio.Future[tuple[Packet, Body]] = asyncio.Future()

    async def ask(self, request: Body, field: Field | None = None) -> Any:
        """Send a request, wait for its reply, and return the value of `field`. Warn about any additional field.

        Raises:
            Refused: the reply is a definite error.
            Indefinite: it is another error, or malformed.
        """
        self._msg_id += 1
        self._reply = asyncio.Future()
        self._network.send(self.name, self._node, request | {"msg_id": self._msg_id})
        packet, body = await self._reply
        if body.get("type") == "error":
            error = cut(f"error {body.get('code')}: {body.get('text', 'no text')}", SHOWN_CHARS)
            raise Refused(error, body["code"]) if body.get("code") in DEFINITE else Indefinite(error)
        if body.get("type") != f"{request['type']}_ok":
            raise self.malformed(f'the type "{request["type"]}_ok" or "error"')
        if request["type"] != "init" and (extra := body.keys() - {*HEADER, field and field.name}):
            what = f'the reply {body["type"]} of node {packet.sender} has the field "{cut(min(extra), 40)}"'
            self._complaints.remark(body["type"], f"{what}; Maelstrom refuses replies with additional fields")
        if field is None:
            return None
        try:
            return msgspec.convert(body[field.name], field.kind)
        except (KeyError, msgspec.ValidationError):
            raise self.malformed(f'{field.words} in "{field.name}"') from None

    def malformed(self, expected: str) -> Indefinite:
        """Return the error of an operation whose last reply is not as expected."""
        return Indefinite(self._complaints.add(self._reply.result()[0], expected))

    def _receive(self, packet: Packet) -> None:
        """Accept the reply to the current request. Ignore a late reply, and complain about a wrong `in_reply_to`."""
        body = msgspec.json.decode(packet.message.body)
        replied_id = body.get("in_reply_to")
        if type(replied_id) is not int or not 0 < replied_id <= self._msg_id:
            self._complaints.add(packet, 'the "msg_id" of the request in "in_reply_to"')
        elif replied_id == self._msg_id and not self._reply.done():
            self._reply.set_result((packet, body))


class MaelstromClient(NamedTuple):
    """Implements protocols.Client: a workload's `perform` does the calls over a connection."""

    connection: MaelstromConnection
    perform: Callable[[MaelstromConnection, Call], Awaitable[Any]]

    async def open(self) -> None:
        """Do nothing: the connection has its address."""

    async def invoke(self, call: Call) -> Any:
        """Do one operation, and return its value for the history."""
        return await self.perform(self.connection, call)

    async def close(self) -> None:
        """Do nothing: late replies are ignored."""
