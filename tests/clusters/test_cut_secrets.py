"""A piece of a log that begins or ends inside a secret shows no part of it."""

import asyncio
import base64

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.clusters.backends import remote_node
from kingslayer.clusters.processes.line_program import STDERR_BYTES
from kingslayer.text import secrets
from tests.clusters.systems.described.test_client_programs import use

SECRET = "MadeUp4711"
LOG = f"the first line of a log, with {SECRET}, and the rest of that log".encode()
MASKED = LOG.replace(SECRET.encode(), b"*" * len(SECRET))


@pytest.fixture(autouse=True)
def secret(monkeypatch):
    monkeypatch.setattr(secrets, "_spellings", [])
    secrets.keep_secret(SECRET)


class Agent:
    """Has one log, and an exit for each place at which that can be cut."""

    async def call(self, command, path="", offset=0, size=0):
        if command == "ends":
            return [{"ago_ns": 0, "code": 1, "output": LOG[at:].decode(), "is_cut": True} for at in range(len(LOG))]
        start = offset if offset >= 0 else max(0, len(LOG) + offset)
        return {"data": base64.b64encode(LOG[start : start + size]), "offset": start, "size": len(LOG)}


NODE = remote_node.RemoteNode("n1", "", "", Agent())


@pytest.mark.parametrize("piece_bytes", [7, 1000])
def test_each_piece_of_a_log_is_masked(monkeypatch, piece_bytes):
    monkeypatch.setattr(remote_node, "PIECE_BYTES", piece_bytes)
    for at in range(1, len(LOG) + 30):
        assert asyncio.run(NODE.read("log", tail_bytes=at)) == MASKED[-at:]
        assert asyncio.run(NODE.read("log", offset=at)) == MASKED[at:]
        assert asyncio.run(NODE.read("log", offset=at, size=5)) == MASKED[at : at + 5]


def test_the_last_output_of_a_server_is_masked():
    for end in asyncio.run(NODE.ends()):
        assert "1" not in end.output


def test_the_last_output_of_a_client_program_is_masked(tmp_path):
    with pytest.raises(ContractError) as raised:
        use(tmp_path, "lock", f"printf %s {SECRET}{'x' * (STDERR_BYTES - 6)} >&2", None)
    assert "******x" in raised.value.hint
