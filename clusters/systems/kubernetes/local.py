"""One API server with its etcd on this host, for tests of programs that use Kubernetes. It needs no root or Docker."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.kubernetes import settings
from kingslayer.clusters.systems.kubernetes.connection import NAMESPACE
from kingslayer.clusters.systems.kubernetes.system import ASK_AGAIN_S, ASK_TIMEOUT_S, READY_TIMEOUT_S, Kubernetes
from kingslayer.clusters.systems.shared.server import LOG, LOG_TAIL_BYTES

_HOST: Final = "127.0.0.1"
_DATA: Final = "etcd"
_CLIENTS: Final = "unix://etcd:2379"
_PEERS: Final = "unix://etcd:2380"
"""Sockets in the working folder, which no other user can enter. etcd demands that their names look like addresses."""


@dataclass(frozen=True)
class ApiServer:
    """An API server that runs. It can be sent to another process.

    Attributes:
        address: "127.0.0.1:port".
        token: the bearer token of a user who may do everything.
        certificate: the file of the server's certificate, which is its own authority.
        kubeconfig: a file for kubectl and for $KUBECONFIG.
    """

    address: str
    token: str = field(repr=False)
    certificate: Path
    kubeconfig: Path

    def config(self, address: str = "") -> dict[str, Any]:
        """Return the content of a kubeconfig. With an address, clients connect there, such as to a worker's link."""
        cluster = {"server": f"https://{address or self.address}", "certificate-authority": str(self.certificate)}
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster | {"tls-server-name": "kubernetes"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "default"}}],
            "current-context": "test",
        }


@contextmanager
def api_server(folder: Path, kubernetes: Kubernetes) -> Iterator[ApiServer]:
    """Run an API server in an empty folder. It ends with the block, or with this process, however that ends.

    Args:
        folder: an absolute path. It gets the server's files, and the log stays there.
        kubernetes: says which release or binary.

    Raises:
        ClusterError: it cannot be fetched, or does not become ready.
    """
    program = kubernetes.installed.command
    etcd = Etcd().installed.command
    with socket.create_server((_HOST, 0)) as free:
        port = free.getsockname()[1]

    server = ApiServer(f"{_HOST}:{port}", secrets.token_hex(16), folder / settings.CERTIFICATE, folder / "kubeconfig")
    folder.chmod(0o700)
    (folder / settings.TOKENS).write_text(settings.tokens(server.token))
    server.kubeconfig.write_bytes(msgspec.json.encode(server.config()))

    url_flags = [f"--{name}-urls={_CLIENTS}" for name in ("listen-client", "advertise-client")]
    url_flags += [f"--{name}-urls={_PEERS}" for name in ("listen-peer", "initial-advertise-peer")]
    etcd = (*etcd, *url_flags, f"--initial-cluster=default={_PEERS}", f"--data-dir={_DATA}", "--unsafe-no-fsync")
    commands = etcd, [*program, *settings.arguments(str(folder), _HOST, port, _CLIENTS)]

    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder / _DATA, ignore_errors=True)  # over 100 MB, however little is stored
        processes = [stack.enter_context(_running(command, folder)) for command in commands]
        deadline_s = time.monotonic() + READY_TIMEOUT_S
        while not _serves(server):
            if (
                has_exited := any(process.poll() is not None for process in processes)
            ) or time.monotonic() > deadline_s:
                why = "the API server or its etcd exited" if has_exited else f"timed out after {READY_TIMEOUT_S:g} s"
                tail = (folder / LOG).read_bytes()[-LOG_TAIL_BYTES:].decode(errors="replace").strip()
                what = f"the API server of Kubernetes {kubernetes.version} did not become ready: {why}"
                raise ClusterError(what, f"see the last lines of {folder / LOG}:\n{tail}")
            time.sleep(ASK_AGAIN_S)
        yield server


@contextmanager
def _running(argv: Sequence[str], folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command under a supervisor until the block ends. Its output goes to the folder's log."""
    command = Supervised(argv)
    env = {"PATH": os.environ.get("PATH", os.defpath)}
    with (folder / LOG).open("ab") as log:
        process = command.popen(cwd=folder, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        command.end()
        process.wait()


def _serves(server: ApiServer) -> bool:
    """Say whether the server is ready, and has made the namespace `default`."""
    try:
        tls = ssl.create_default_context(cafile=server.certificate)
        with closing(HTTPSConnection(server.address, timeout=ASK_TIMEOUT_S, context=tls)) as connection:
            for path in ("/readyz", NAMESPACE):
                connection.request("GET", path, headers={"Authorization": f"Bearer {server.token}"})
                with connection.getresponse() as reply:
                    reply.read()
                    if reply.status != HTTPStatus.OK:
                        return False
    except (OSError, HTTPException):
        return False
    return True
