"""What an administrator does to a node from outside. The commands that a node runs itself have no such rights."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.backends.namespaces import search_path
from kingslayer.clusters.backends.remote_node import RemoteNode


async def as_root(backend: Backend, node: Node, *argv: str) -> str:
    """Run a command on a node with every right that the node's agent has; return its output."""
    assert isinstance(node, RemoteNode)
    if backend.name == "docker":
        enter = ["docker", "exec", f"kingslayer-{backend.run_id}-{node.name}"]  # type: ignore[attr-defined]
    else:
        agent = Path(f"/proc/{node.agent.program.pid}/task/{node.agent.program.pid}/children").read_text().strip()
        enter = ["nsenter", "--target", agent, "--mount", "--net", "--pid"]
    process = await asyncio.create_subprocess_exec(
        *enter, *argv, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT, env={"PATH": search_path()}
    )
    output, _ = await process.communicate()
    return output.decode()
