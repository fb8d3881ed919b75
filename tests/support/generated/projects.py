"""Writes a user's project for a server of raft_service/, and runs it in virtual time."""

import json
import os
import shutil
import sys
from typing import NamedTuple

from kingslayer.harness.session.record import read_record
from kingslayer.harness.session.result import result_of
from tests import inner
from tests.source import ROOT
from tests.support.generated.replicated import FOLDER

SEAT = """[client.seat]
take = { request = "POST /take", json = { key = "{key}", ttl_ms = "{ttl_ms}" }, result = "/owner", no = 409 }
leave = { request = "POST /release", json = { key = "{key}", owner = "{grant}" }, no = 409 }
"""
SINGLE = """name = "single"
[server]
start = "python3 single_server.py {ip} {folder} TRAITS"
ready = "GET /health"
[client]
port = 7000
"""
SYSTEM = """from pathlib import Path
from kingslayer.clusters.systems.described.system import system_class

class Simulated(system_class(str(Path(__file__).with_name("kingslayer.toml")))):
    backends = ("simulated",)
"""


class Project(NamedTuple):
    """`traits` are those of single_server.py, or on several nodes the mistake of the Raft service."""

    facet: str
    traits: str = "none"
    nodes: int = 1
    design: str = "forwarding"

    def write(self, folder, without=()):
        """Return the path of the description. Short names of promises go into the facet's table."""
        shutil.copytree(FOLDER, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.toml"))
        facet = "lock" if self.facet == "seat" else self.facet
        servers, heading, requests = (FOLDER / f"{facet}.toml").read_text().partition(f"[client.{facet}]")
        if self.nodes == 1:
            servers = SINGLE.replace("TRAITS", self.traits)
        servers = servers.replace('"none"', f'"{self.traits}"').replace("forwarding", self.design)
        servers = servers.replace('"20"', '"200"')  # snapshots of a large state would take most of a session's time

        text = f'extends = "seat.py"\n{servers}{SEAT}' if self.facet == "seat" else servers + heading + requests
        if facet == "tasks":
            text += f"redelivery_s = 1\nwithout = {json.dumps([name for name in without if '.' not in name])}\n"
        path = folder / "kingslayer.toml"
        path.write_text(f"without = {json.dumps([name for name in without if '.' in name])}\n{text}")
        return path

    def session(self, folder, seed, without=(), options=()):
        self.write(folder, without)
        (folder / "system.py").write_text(SYSTEM)
        return short_suite(folder, self.nodes, seed, options)


def short_suite(folder, nodes, seed, options=()):
    """Test the class Simulated of a folder's system.py. Return pytest's exit code and the session's results."""
    (folder / "pytest.ini").touch()
    cluster = [f"--cluster={nodes}", f"--cluster-seed={seed}", "--cluster-system=system:Simulated", "--cluster-jobs=1"]
    command = [sys.executable, "-m", "pytest", "-q", "-p", "kingslayer.harness.plugin", *cluster, *options]
    paths = os.pathsep.join([str(ROOT / "src"), str(ROOT)])
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": paths}
    with (folder / "log.txt").open("w") as log:
        code = inner.run(command, cwd=folder, env=environment, stdout=log, stderr=log, check=False).returncode
    return code, result_of(read_record((folder / "store/latest-session").resolve()))
