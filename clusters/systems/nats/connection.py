"""A connection to one server of NATS, over nats-py. Every request is sent once.

All keys are in one bucket, so that a node has one raft group to report. A bucket is a stream that keeps the last
message of each subject. The revision of a key is the sequence number of its message in the stream.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Mapping
from typing import Any, Final

import msgspec
import nats.errors
from nats.aio.client import Client
from nats.aio.msg import Msg

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.nats.names import BUCKET, STREAM
from kingslayer.clusters.systems.nats.outcomes import NOT_FOUND, is_definite

OPEN_TIMEOUT_S: Final = 0.5
FOREVER_S: Final = 3600.0
CLOSE_TIMEOUT_S: Final = 0.2

EXPECTED: Final = "Nats-Expected-Last-Subject-Sequence"
"""A header: JetStream stores the message only if this is the subject's last revision."""

encode: Final = msgspec.json.Encoder(order="deterministic").encode


def subject_of(space: str, key: Any) -> str:
    """Return the subject of a key.

    Args:
        space: keeps the keys of different facets apart.
        key: any JSON; it is encoded in letters that a subject may have.
    """
    return f"$KV.{BUCKET}.{space}.{base64.urlsafe_b64encode(encode(key)).decode()}"


class Refused(Definite):
    """JetStream returned an error that is in the table of outcomes.

    Attributes:
        code: JetStream's error code.
    """

    def __init__(self, code: int, description: str) -> None:
        super().__init__(f"{code} {description}")
        self.code = code


class Answered(Indefinite):
    """JetStream returned another error.

    Attributes:
        code: JetStream's error code.
    """

    def __init__(self, code: int, description: str) -> None:
        super().__init__(f"{code} {description}")
        self.code = code


class Connection:
    """The base of NATS's facets. A lost connection is replaced before the next request, and never during one.

    Args:
        address: "ip:port" of the node's client port.
    """

    def __init__(self, address: str) -> None:
        self._address = address
        self._client: Any = None
        self._lost = asyncio.Event()

    async def open(self) -> None:
        """Connect.

        Raises:
            OSError: no connection within OPEN_TIMEOUT_S.
        """
        await self.close()
        lost = asyncio.Event()
        self._lost = lost

        async def closed() -> None:
            lost.set()

        async def failed(error: Exception) -> None:
            """Ignore the error: a request that is affected ends when the connection does."""

        client = Client()
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                await client.connect(
                    [f"nats://{self._address}"],
                    allow_reconnect=False,
                    max_reconnect_attempts=0,
                    closed_cb=closed,
                    error_cb=failed,
                )
        except (nats.errors.Error, TimeoutError) as error:
            await _shut(client)
            raise ConnectionError(f"{self._address}: no connection: {str(error) or 'no answer in time'}") from None
        except BaseException:
            await _shut(client)
            raise
        self._client = client

    async def close(self) -> None:
        """Disconnect. The requests under way fail."""
        client = self._client
        self._client = None
        self._lost.set()
        if client is not None:
            await _shut(client)

    async def request(
        self, subject: str, payload: bytes, headers: Mapping[str, str] | None = None, *, own_inbox: bool = False
    ) -> Msg:
        """Send one request, once, and return the reply.

        Args:
            own_inbox: for a reply that keeps its own subject, as a consumer's message does.

        Raises:
            Definite: there is no connection, or nobody subscribes to the subject, so nobody got the request.
            Indefinite: the connection ended before the reply.
        """
        if self._client is None or self._lost.is_set():
            try:
                await self.open()
            except OSError as error:
                raise Definite(str(error)) from None

        client = self._client
        lost = self._lost
        sent_headers = dict(headers) if headers else None  # the system account refuses an empty block of headers
        reply_task = asyncio.ensure_future(client.request(subject, payload, FOREVER_S, own_inbox, sent_headers))
        disconnect_task = asyncio.ensure_future(lost.wait())
        try:
            await asyncio.wait((reply_task, disconnect_task), return_when=asyncio.FIRST_COMPLETED)
            if not reply_task.done():
                raise Indefinite("the connection ended before the reply")
            reply: Msg = reply_task.result()
            return reply
        except nats.errors.NoRespondersError:
            raise Definite("NATS has no responders: nobody subscribes to the subject of this request") from None
        except nats.errors.Error as error:
            raise Indefinite(str(error)) from None
        finally:
            reply_task.cancel()
            disconnect_task.cancel()

    async def publish(self, subject: str, payload: bytes, headers: Mapping[str, str] | None = None) -> int:
        """Store one message in the stream of its subject; return its revision.

        Args:
            payload: its data.
            headers: conditions for storing it, such as EXPECTED.

        Raises:
            Refused: it was not stored, and never will be.
            Definite, Indefinite: see `request`.
        """
        answer = _answer(await self.request(subject, payload, headers))
        return int(answer["seq"])

    async def call(self, subject: str, question: Any) -> Any:
        """Call JetStream's API and return the answer.

        Raises:
            Refused, Answered: it returned an error.
            Definite, Indefinite: see `request`.
        """
        return _answer(await self.request(subject, msgspec.json.encode(question)))

    async def last_message(self, subject: str) -> tuple[bytes | None, int]:
        """Ask the stream's leader for the data and revision of a subject's last message; None and 0 if there is none.

        Raises:
            Refused, Answered: see `call`.
            Definite, Indefinite: see `request`.
        """
        try:
            answer = await self.call(f"$JS.API.STREAM.MSG.GET.{STREAM}", {"last_by_subj": subject})
        except Answered as error:
            if error.code != NOT_FOUND:
                raise
            return None, 0
        message = answer["message"]
        return base64.b64decode(message.get("data", "")), int(message["seq"])


def _answer(message: Msg) -> Any:
    """Return the answer in a reply of JetStream; raise the error in it."""
    answer = msgspec.json.decode(message.data)
    if "error" in answer:
        code = answer["error"].get("err_code", 0)
        description = answer["error"].get("description", "")
        raise Refused(code, description) if is_definite(code) else Answered(code, description)
    return answer


async def _shut(client: Any) -> None:
    """Close a client in any state."""
    try:
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            await client.close()
    except (nats.errors.Error, OSError):
        return
