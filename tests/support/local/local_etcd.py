"""Answers of etcd's JSON gateway, for the contract tests."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Mapping
from typing import Any

from kingslayer.clusters.systems.etcd.system import CLIENT_PORT
from tests.direct import DIRECT
from tests.support.local.local_node import LocalNode


async def ask(node: LocalNode, path: str, body: Mapping[str, Any]) -> Any:
    """Ask etcd's JSON gateway, which does not use our client."""

    def post() -> Any:
        data = json.dumps(body).encode()
        with DIRECT.open(f"http://{node.ip}:{CLIENT_PORT}{path}", data, timeout=5) as reply:
            return json.load(reply)

    return await asyncio.to_thread(post)


async def version(node: LocalNode, key: bytes) -> int:
    """Return etcd's own count of the writes to a key since it was created."""
    reply = await ask(node, "/v3/kv/range", {"key": base64.b64encode(key).decode()})
    pairs = reply.get("kvs", [])
    return int(pairs[0]["version"]) if pairs else 0
