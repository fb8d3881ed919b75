"""A library's server in a container of the user's. The tests observe its faults by HTTP, through a worker's link."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from kingslayer import Server, UsageError
from kingslayer.addons.libraries.shared.served import server_faults, serving
from kingslayer.nemesis import family
from tests.support.real.web_containers import PORT, docker, ensure_image, web_container

pytestmark = [pytest.mark.real, pytest.mark.docker]


async def answer(address):
    """Return the first bytes of the answer to a request; none if the connection ends."""
    with suppress(ConnectionResetError):  # the reset may overtake the end of the handshake
        reader, writer = await asyncio.open_connection(address.host, address.port)
        try:
            writer.write(b"HEAD / HTTP/1.0\r\n\r\n")
            with suppress(OSError):
                return await reader.read(4)
        finally:
            writer.transport.abort()
    return b""


def test_a_container_is_paused_killed_and_found_again(tmp_path):
    """The worker's address still leads to it when the engine has given it another port, and no fault outlives a run."""

    async def play(server):
        async with serving(server, ["w1"], tmp_path) as served:
            address = served.address("w1")
            pause, kill, last = (family(f"{name}-server").make(served, {}) for name in ("pause", "kill", "pause"))
            await pause.inject()
            assert await pause.verify() == {"states": {"server": "paused"}}
            waiting = asyncio.create_task(answer(address))
            await pause.heal()
            assert await waiting == b"HTTP"
            await kill.inject()
            assert (await kill.verify(), await answer(address)) == ({"states": {"server": "dead"}}, b"")
            await kill.heal()
            assert await answer(address) == b"HTTP"
            await last.inject()

    ensure_image()
    with web_container(f"--publish=127.0.0.1::{PORT}") as name:
        asyncio.run(play(Server(docker("port", name, str(PORT)), container=name)))
        assert docker("inspect", "--format={{.State.Status}}", name) == "running"


@pytest.mark.soak
def test_what_a_container_cannot_have_is_told():
    """A kill would remove a container that was started with --rm, and a wrong name gets the right ones."""
    ensure_image()
    with web_container("--rm") as name:
        faults = server_faults(Server("localhost:1", container=name))
        assert [each for each, why in faults.items() if why] == ["kill-server", "partition-server"]
        with pytest.raises(UsageError, match=name):
            server_faults(Server("localhost:1", container=f"{name}-x"))
