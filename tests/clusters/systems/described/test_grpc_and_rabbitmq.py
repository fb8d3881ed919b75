"""Client programs that need other people's packages: the manual's gRPC client, and examples/rabbitmq."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.repository.test_docs import blocks
from tests.source import ROOT
from tests.support.real.judged import judged

pytestmark = [pytest.mark.soak, pytest.mark.netns]

PAGE = ROOT / "docs/reference/client-programs.md"
SERVER = """
import sys
from concurrent.futures import ThreadPoolExecutor
import grpc, kv_pb2_grpc
entries = {}
class Store:
    def Get(self, entry, context):
        return entries.get(entry.key) or context.abort(grpc.StatusCode.NOT_FOUND, "")
    def Put(self, entry, context):
        entries[entry.key] = entry
        return entry
server = grpc.server(ThreadPoolExecutor(1))
kv_pb2_grpc.add_StoreServicer_to_server(Store(), server)
server.add_insecure_port(sys.argv[1])
server.start()
server.wait_for_termination()
"""
START = '[server]\nstart = "python3 ./server.py {ip}:7000"\nfiles = ["."]\nready = 7000\n'


def test_the_grpc_client_of_the_manual_works(tmp_path, monkeypatch):
    """A server that keeps its keys in memory survives pauses, and no kill."""
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    (proto,), (client,) = blocks(PAGE, "proto"), blocks(PAGE, "python")
    (table,) = (text for text in blocks(PAGE, "toml") if "client.py" in text)
    (folder := tmp_path / "kv").mkdir()
    for name, text in {"kv.proto": proto, "client.py": client, "server.py": SERVER, "kv.toml": START + table}.items():
        (folder / name).write_text(text)
    for words in (
        "pip install -q --target . grpcio-tools",
        "grpc_tools.protoc -I. --python_out=. --grpc_python_out=. kv.proto",
    ):
        subprocess.run([sys.executable, "-m", *words.split()], cwd=folder, check=True)
    run = ("kv/kv.toml", "--backend=netns", "--nodes=1", "--seed=1", "--rate=50", "--concurrency=3")
    judged(tmp_path, *run, "--nemesis=pause", limit_s=5)
    judged(tmp_path, *run, "--nemesis=kill", limit_s=5, verdicts=["invalid"])


@pytest.mark.skipif(not Path("/usr/lib/rabbitmq").exists(), reason="needs rabbitmq-server and python3-pika of Debian")
def test_a_quorum_queue_survives_the_loss_of_its_leader(tmp_path):
    """The logs tell the leader, so one episode is enough."""
    run = ("--backend=netns", "--nodes=3", "--seed=1", "--rate=30", "--concurrency=3", "--nemesis=leader-in-minority")
    summary = judged(tmp_path, str(ROOT / "examples/rabbitmq/kingslayer.toml"), *run, limit_s=2).summary
    assert len(summary["faults"]) == 1
