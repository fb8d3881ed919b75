"""Described systems whose one node is this host."""

from __future__ import annotations

from pathlib import Path

from kingslayer.harness.cluster.clients.processes.child import NodeAddress
from kingslayer.harness.cluster.registry import make_system

SERVER = '[server]\nstart = "sleep 1"\nready = 1\n'
NODES = [NodeAddress(f"n{number}", f"127.0.0.{number}", f"/data/n{number}") for number in (1, 2, 3)]


def described(folder: Path, text: str, **options: str):
    """Return the system of a description, with NODES as its nodes. A text without [server] gets SERVER."""
    path = folder / "kingslayer.toml"
    path.write_text(text if "[server]" in text else f"{text}\n{SERVER}")
    system = make_system(str(path), "", options)
    system.nodes = NODES
    return system
