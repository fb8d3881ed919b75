"""How a client gets into an etcd that asks for TLS, a client certificate or a password."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass
class ClusterCredentials:
    """The credentials for one cluster. Its connections share them, and the token.

    Attributes:
        is_tls: whether connections are encrypted.
        ca: PEM of the authorities that sign the servers' certificates; None: those that gRPC trusts.
        cert, key: PEM of the client's certificate and of its private key.
        user, password: the credentials of an etcd user; "" if authentication is off.
        token: what etcd gave for them. It expires when nobody uses it for some minutes.
    """

    is_tls: bool = False
    ca: bytes | None = None
    cert: bytes | None = None
    key: bytes | None = field(default=None, repr=False)
    user: str = ""
    password: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
