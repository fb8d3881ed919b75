"""A gRPC connection to one node of etcd. Every request is sent once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Final, Self

import grpc.aio

from kingslayer.api.errors import Definite, Indefinite, OpError
from kingslayer.clusters.systems.etcd.access import ClusterCredentials
from kingslayer.clusters.systems.etcd.outcomes import is_definite
from kingslayer.clusters.systems.etcd.wire.protobuf import field, last_bytes

OPEN_TIMEOUT_S: Final = 0.5
TLS_TIMEOUT_S: Final = 2.0
AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"
_VERSION: Final = "/etcdserverpb.Maintenance/Status"
_STALE_TOKEN: Final = ("invalid auth token", "revision of auth store is old")

CHANNEL_OPTIONS: Final = (
    # By default grpc resends calls "transparently". A request that arrives twice would falsify the history.
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    # By default channels to one address share a connection, and so would clients share its failure.
    ("grpc.use_local_subchannel_pool", 1),
    # By default it waits up to two minutes before it connects again; a healed node would look dead meanwhile.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 500),
    # Despite its name, this is how long one attempt to connect may take. A busy or resumed node needs some time.
    ("grpc.min_reconnect_backoff_ms", 1000),
    # An http_proxy in the environment is not meant for the nodes.
    ("grpc.enable_http_proxy", 0),
    # By default a reply has at most 4 MiB, which a page of large values exceeds.
    ("grpc.max_receive_message_length", -1),
)

Method = Callable[[bytes], Awaitable[bytes]]


class Connection:
    """The base of etcd's facets: one gRPC channel to one node, which sends every request once.

    Methods are named by their path, such as `kv.RANGE`; the modules in wire/ have them.

    Args:
        address: "ip:port" of the node's client port.
    """

    _options: tuple[tuple[str, int], ...] = CHANNEL_OPTIONS

    def __init__(self, address: str) -> None:
        self._address = address
        self._channel: grpc.aio.Channel | None = None
        self._methods: dict[str, Method] = {}
        self._access = ClusterCredentials()
        self._host = ""

    def secured(self, access: ClusterCredentials, host: str = "") -> Self:
        """Use credentials, and return this client. `host` is the name in the server's certificate, if not its IP."""
        self._access = access
        self._host = host
        return self

    async def open(self) -> None:
        """Connect.

        Raises:
            ConnectionError: no connection within OPEN_TIMEOUT_S, or the TLS handshake failed.
        """
        self._methods = {}
        if self._access.is_tls:
            await self._open_tls()
            return
        self._channel = grpc.aio.insecure_channel(f"ipv4:{self._address}", options=self._options)
        try:
            await asyncio.wait_for(self._channel.channel_ready(), OPEN_TIMEOUT_S)
        except TimeoutError:
            raise ConnectionError(f"{self._address}: no connection within {OPEN_TIMEOUT_S:g} s") from None

    async def _open_tls(self) -> None:
        """Open a TLS channel, and test it with one call. Only errors of the connection or the handshake are raised."""
        access = self._access
        name_override = [("grpc.ssl_target_name_override", self._host)] if self._host else []
        credentials = grpc.ssl_channel_credentials(access.ca, access.key, access.cert)
        self._channel = grpc.aio.secure_channel(f"ipv4:{self._address}", credentials, [*self._options, *name_override])
        try:  # only a call tells why a handshake fails
            await self._channel.unary_unary(_VERSION)(b"", timeout=TLS_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            details = (error.details() or "").rpartition(f"{self._address}: ")[2]
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED or "Failed to connect to remote host" in details:
                raise ConnectionError(f"{self._address}: {details}") from None
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                raise ConnectionError(f"{self._address}: the TLS handshake failed: {details}") from None

    async def close(self) -> None:
        """Disconnect, and cancel the requests under way."""
        channel = self._channel
        self._channel = None
        if channel is not None:
            await channel.close()

    @property
    def channel(self) -> grpc.aio.Channel:
        """The channel, for streams."""
        assert self._channel is not None, "opened before it is used"
        return self._channel

    def method(self, path: str) -> Method:
        """Return a method that sends one request and returns its reply; it raises grpc's own errors."""
        if path not in self._methods:
            call = self.channel.unary_unary(path)
            self._methods[path] = partial(self._with_token, call) if self._access.user else call
        return self._methods[path]

    async def metadata(self) -> list[tuple[str, str]] | None:
        """Return the gRPC metadata with the user's token. Log in first if there is no token.

        Raises:
            Definite: etcd refuses the password, or does not answer.
        """
        access = self._access
        if access.user and not access.token:
            # The request has the name in field 1 and the password in field 2. Field 2 of the reply is the token.
            request = field(1, access.user.encode()) + field(2, access.password.encode())
            try:
                access.token = last_bytes(await self.channel.unary_unary(AUTHENTICATE)(request), 2).decode()
            except grpc.aio.AioRpcError as error:
                if "authentication is not enabled" not in (error.details() or ""):
                    raise Definite(describe(error)) from None
        return [("token", access.token)] if access.token else None

    async def _with_token(self, call: Callable[..., Awaitable[bytes]], request: bytes) -> bytes:
        """Make a call with the user's token. If etcd rejects the token as stale, the next call logs in again."""
        try:
            return await call(request, metadata=await self.metadata())
        except grpc.aio.AioRpcError as error:
            self.forget_stale_token(error.details())
            raise

    def forget_stale_token(self, reason: str | None) -> None:
        """Drop the token if `reason` says that it is stale, so that the next call logs in. No call is resent."""
        if any(words in (reason or "") for words in _STALE_TOKEN):
            self._access.token = ""

    async def look(self, path: str, request: bytes) -> bytes:
        """Send a request that has no effect.

        Raises:
            Definite: any error.
        """
        try:
            return await self.method(path)(request)
        except grpc.aio.AioRpcError as error:
            raise Definite(describe(error)) from None

    async def effect(self, path: str, request: bytes) -> bytes:
        """Send a request that has an effect, once.

        Raises:
            Definite: it certainly had no effect, and never will have one.
            Indefinite: any other error.
        """
        try:
            return await self.method(path)(request)
        except grpc.aio.AioRpcError as error:
            raise outcome(error) from None

    async def exchange(self, path: str, request: bytes) -> bytes:
        """Open a stream, send one request that has an effect, and return the first reply. Nothing is resent.

        Raises:
            Definite: it certainly had no effect, and never will have one.
            Indefinite: any other error.
        """
        call = self.channel.stream_stream(path)(_only(request), metadata=await self.metadata())
        try:
            reply = await call.read()
        except grpc.aio.AioRpcError as error:
            self.forget_stale_token(error.details())
            raise outcome(error) from None
        finally:
            call.cancel()
        if not isinstance(reply, bytes):
            raise Indefinite("the stream ended without a reply")
        return reply


async def _only(request: bytes) -> AsyncIterator[bytes]:
    """Yield one request, as the input of a gRPC stream."""
    yield request


def outcome(error: grpc.aio.AioRpcError) -> OpError:
    """Return what an error means for a request that has an effect."""
    kind = Definite if is_definite(error.code().name, error.details() or "") else Indefinite
    return kind(describe(error))


def describe(error: grpc.aio.AioRpcError) -> str:
    """Return an error as text."""
    return f"{error.code().name}: {error.details()}"
