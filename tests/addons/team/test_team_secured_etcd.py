"""A team on an etcd with TLS, client certificates and passwords."""

from __future__ import annotations

import asyncio
import datetime
import ipaddress
import json
import ssl
import urllib.request
from base64 import b64encode
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kingslayer.addons.team.storage import calls, store
from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.etcd.access import ClusterCredentials
from kingslayer.clusters.systems.etcd.election import EtcdElectionService
from kingslayer.clusters.systems.etcd.install import install
from kingslayer.clusters.systems.etcd.system import Etcd
from kingslayer.clusters.systems.etcd.watch import EtcdWatch
from kingslayer.clusters.systems.etcd.wire.kv import after
from kingslayer.team import UnreachableError, connect
from tests.addons.team.shell import reached
from tests.support.local.local_node import LocalNode


def certificate(folder, name, signer=None, ip=""):
    """Write NAME.pem and NAME.key, and return the name and the key. Without a signer, it is an authority."""
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"O={name}")
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(1)
    issuer, signing = signer or (subject, key)
    builder = x509.CertificateBuilder(
        issuer, subject, key.public_key(), x509.random_serial_number(), now - day, now + day
    )
    builder = builder.add_extension(x509.BasicConstraints(signer is None, None), critical=True)
    if ip:
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(ip))]), False)
    pem = serialization.Encoding.PEM
    (folder / f"{name}.pem").write_bytes(builder.sign(signing, hashes.SHA256()).public_bytes(pem))
    plain = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / f"{name}.key").write_bytes(plain)
    return subject, key


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    """Makes addresses of an etcd that asks for everything. Its tokens expire after a second."""
    folder = tmp_path_factory.mktemp("etcd")
    node = LocalNode(folder, 128)
    authority = certificate(folder, "ca")
    certificate(folder, "server", authority, node.ip)
    certificate(folder, "client", authority)
    certificate(folder, "stranger", certificate(folder, "other"))
    url, peer = f"https://{node.ip}:2479", f"http://{node.ip}:2480"
    flags = {
        "data-dir": folder / "data", "listen-client-urls": url, "advertise-client-urls": url, "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer, "initial-cluster": f"default={peer}", "cert-file": folder / "server.pem",
        "key-file": folder / "server.key", "trusted-ca-file": folder / "ca.pem", "client-cert-auth": "true",
        "auth-token-ttl": 1, "bcrypt-cost": 4,
    }  # fmt: skip
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(folder / "ca.pem")
    context.load_cert_chain(folder / "client.pem", folder / "client.key")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))

    def ask(path, **fields):
        with suppress(OSError), opener.open(f"{url}/v3/{path}", json.dumps(fields).encode(), 10):
            return True
        return False

    def make(user="agent:p%40ss", ca="ca.pem", cert="client.pem", key="client.key"):
        return f"etcds://{user}@{node.ip}:2479?ca={folder / ca}&cert={folder / cert}&key={folder / key}"

    asyncio.run(node.start([*install(Etcd().version).command, *(f"--{name}={value}" for name, value in flags.items())]))
    try:
        reached(lambda: ask("kv/range", key="YQ=="))
        assert ask("auth/user/add", name="root", password="p@ss")
        assert ask("auth/role/add", name="root")
        assert ask("auth/user/grant", user="root", role="root")
        assert ask("auth/user/add", name="agent", password="p@ss")
        assert ask("auth/role/add", name="team")
        assert ask("auth/user/grant", user="agent", role="team")
        for prefix in (b"team", b'"team', b"keyspace/team/", b"tasks/"):  # as the manual says
            keys = {"key": b64encode(prefix).decode(), "range_end": b64encode(after(prefix)).decode()}
            assert ask("auth/role/grant", name="team", perm={"permType": "READWRITE", **keys})
        assert ask("auth/enable")
        yield make
    finally:
        node.end()


def test_a_team_works_with_credentials(address, monkeypatch):
    """Tasks come in their order, a list spans pages and megabytes, and an expired token is renewed."""
    monkeypatch.setattr(store, "PAGE", 16)
    count = 11

    async def main():
        async with connect(address()) as team:
            for number in range(count):
                await team.add(number)
            await asyncio.sleep(2.5)
            async with team.lead("x"):
                for number in range(count):
                    async with await team.claim() as task:
                        assert task.payload == number
                        task.result = "x" * 900_000 * (number < 7)
            assert [len(task.result) for task in await team.tasks()] == [900_000] * 7 + [0] * 4
            assert (await team.summary()).counts == {"completed": count}
        async with connect(address("root:p@ss")) as team:
            assert (await team.health()).healthy

    asyncio.run(main())


@pytest.mark.parametrize(
    ("wrong", "kind", "message"),
    [
        ({"user": "root:hidden"}, UnreachableError, "authentication failed"),
        ({"ca": "other.pem"}, UnreachableError, "handshake"),
        ({"cert": "stranger.pem", "key": "stranger.key"}, UnreachableError, "handshake"),
        ({"key": "stranger.key"}, UsageError, r"stranger\.key.*PEM"),
        ({"ca": "none.pem"}, UsageError, r"read.*none\.pem"),
    ],
    ids=str,
)
def test_wrong_credentials_get_one_line(address, wrong, kind, message, monkeypatch):
    """The error says what is wrong, and does not show the password."""
    monkeypatch.setattr(calls, "PATIENCE_S", 2.0)
    monkeypatch.setattr(calls, "PAUSE_S", 0.5)

    async def main():
        async with connect(address(**wrong)) as team:
            await team.tasks()

    with pytest.raises(kind, match=message) as error:
        asyncio.run(main())
    assert "hidden" not in str(error.value)
    assert "\n" not in error.value.message


def test_streams_send_the_token(address):
    """The harness's watch of keys and its watch of an election work on an etcd that asks for a password."""
    place = urlsplit(address())
    files = {name: Path(path).read_bytes() for name, path in parse_qsl(place.query)}
    access, node = ClusterCredentials(True, **files, user="root", password="p@ss"), f"{place.hostname}:{place.port}"

    async def main():
        keys, election = EtcdWatch(node).secured(access), EtcdElectionService(node).secured(access)
        async with AsyncExitStack() as stack, asyncio.timeout(30):
            for client in (keys, election):
                stack.push_async_callback(client.close)
                await client.open()
            revision = await keys.put("watched", 1)
            assert (await anext(keys.watch("watched", revision))).value == 1
            won = await election.campaign("x", "ann", 30)
            assert (await anext(election.watch("x"))).leadership == won

    asyncio.run(main())
