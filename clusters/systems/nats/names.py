"""The names and numbers that the servers of NATS and their clients share."""

from __future__ import annotations

import hashlib
from typing import Final

CLIENT_PORT: Final = 4222
PEER_PORT: Final = 6222
HTTP_PORT: Final = 8222

BUCKET: Final = "kingslayer"
STREAM: Final = f"KV_{BUCKET}"
REPLICAS_MAX: Final = 5

_DIGITS: Final = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def peer_id(name: str) -> str:
    """Return the id that NATS derives from a server's name for its raft."""
    return "".join(_DIGITS[byte % len(_DIGITS)] for byte in hashlib.sha256(name.encode()).digest()[:8])
