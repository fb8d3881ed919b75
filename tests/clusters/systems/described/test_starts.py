"""The command lines of described servers, and the order in which they start."""

import asyncio
import shutil
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.errors import ClusterError
from tests.clusters.systems.described.described import NODES, described


def test_a_program_stays_one_word_as_an_argument(tmp_path):
    shutil.copy(shutil.which("sleep"), tmp_path / "server")
    system = described(tmp_path, server('start = "./server ./server"\nfirst = "sh -c ./server"'))
    assert system._launch(NODES[0]).argv == ["sh", "-c", f"{tmp_path}/server"]
    assert system._launch(NODES[1]).argv[-1] == f"{tmp_path}/server"


def test_python_keeps_its_virtual_environment_as_an_argument(tmp_path):
    (tmp_path / "venv/bin").mkdir(parents=True)
    (tmp_path / "venv/pyvenv.cfg").touch()
    (tmp_path / "venv/bin/python").symlink_to(shutil.which("sleep"))
    system = described(tmp_path, server('start = "env venv/bin/python"'))
    assert system._launch(NODES[0]).argv == ["env", f"{tmp_path}/venv/bin/python"]


def server(lines):
    register = '{ read = "GET /{key}", write = "PUT /{key}/{value}" }'
    return f"[server]\n{lines}\nready = 1\n[client]\nport = 1\nregister = {register}"


def boot(folder, setup, nodes_at_setup):
    """Boot a cluster whose `setup` succeeds only while this many nodes run. Return how often n1 was wiped."""
    system = described(folder, server(f'start = "true"\nfirst = "true"\nsetup = "{setup}"\ntimeout_s = 0.01'))
    running = []
    nodes = [AsyncMock(ip=node.ip, folder=node.folder) for node in NODES]
    for node, address in zip(nodes, NODES, strict=True):
        node.name = address.name
        node.read.return_value = b""
        node.wipe.side_effect = running.clear

    async def form(values):
        if len(running) != nodes_at_setup:
            raise OSError("refused")

    system.nodes = nodes
    system.start = AsyncMock(side_effect=running.append)
    system._setup = form
    system._ready = AsyncMock()
    for _ in range(2):
        running.clear()
        asyncio.run(system._start_all(nodes))
        assert running == nodes
    return nodes[0].wipe.call_count


@pytest.mark.parametrize(
    ("setup", "nodes_at_setup", "wipes"),
    [("true", 1, 0), ("true {others}", 3, 0), ("true", 3, 1), ("true {peers:words}", 1, 1)],
)
def test_setup_runs_before_or_after_the_other_nodes_start(tmp_path, setup, nodes_at_setup, wipes):
    """A wrong guess costs only the first of two boots a second try."""
    assert boot(tmp_path, setup, nodes_at_setup) == wipes


def test_a_setup_that_fails_in_both_orders_is_an_error(tmp_path):
    with pytest.raises(ClusterError, match="`setup`"):
        boot(tmp_path, "true", nodes_at_setup=0)
