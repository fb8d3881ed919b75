"""Checksums of the data of one member of etcd, through its JSON gateway; see HasDigest."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from kingslayer.api.protocols import NodeDigest

_ALL_KEYS: Final = {"key": "AA==", "range_end": "AA=="}


class _Header(msgspec.Struct):
    revision: str = "0"


class _Hash(msgspec.Struct):
    """The hash of the key-value store, as the maintenance API returns it."""

    header: _Header
    hash: int = 0
    compact_revision: str = "0"


class _KeyValue(msgspec.Struct):
    key: str
    value: str = ""
    create_revision: str = "0"
    mod_revision: str = "0"
    version: str = "0"
    lease: str = "0"


class _Range(msgspec.Struct):
    header: _Header
    kvs: list[_KeyValue] = []


async def digest_of(post: Callable[[str, Mapping[str, Any]], Awaitable[bytes]], at: Any) -> NodeDigest:
    """Return etcd's hash of all changes up to a revision; after a compaction, a hash of the keys at that revision.

    After a compaction, equal members may have different hashes of their changes (etcd issue 18337). The two kinds of
    digests have different `at`, so they are never compared with each other.

    Raises:
        OSError: the member does not have that revision.
        OpError: it does not answer.
    """
    revision = 0 if at is None else at["revision"]  # 0: the latest
    if at is None or "compacted" not in at:
        with suppress(OSError):  # the gateway of etcd 3.4 lacks this call
            reply = await post("maintenance/hashkv", {"revision": str(revision)})  # "hash" takes no revision
            hash_reply = msgspec.json.decode(reply, type=_Hash)
            was_never_compacted = int(hash_reply.compact_revision) <= 0
            if was_never_compacted:
                return NodeDigest({"revision": revision or int(hash_reply.header.revision)}, f"{hash_reply.hash:08x}")

    reply = await post("kv/range", _ALL_KEYS | {"revision": str(revision), "serializable": True})
    keys = msgspec.json.decode(reply, type=_Range)
    digest = hashlib.sha256(msgspec.json.encode(keys.kvs)).hexdigest()[:8]
    return NodeDigest({"revision": revision or int(keys.header.revision), "compacted": True}, digest)
