"""Requests to etcd's JSON gateway, and the users of a cluster with authentication. A password is its user's name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ClusterError, OpError
from kingslayer.clusters.systems.shared.http import download

ROOT: Final = "root"
USER: Final = "client"
"""May read and write all keys. Unlike for root, the members look up this permission for each request."""

_ALL_KEYS: Final = {"permType": "READWRITE", "key": "AA==", "range_end": "AA=="}


async def post(address: str, path: str, fields: Mapping[str, Any], user: str = "") -> bytes:
    """Return the reply to one request. With a user, log in first.

    Raises:
        OSError, OpError: it is refused, or not answered.
    """
    headers = ""
    if user:
        reply = await post(address, "auth/authenticate", {"name": user, "password": user})
        headers = f"Authorization: {msgspec.json.decode(reply)['token']}\r\n"
    return await download(address, "POST", f"/v3/{path}", msgspec.json.encode(fields), headers)


async def enable_authentication(address: str) -> None:
    """Create ROOT and USER in a new cluster, and require a login from then on.

    Raises:
        ClusterError: a step fails.
    """
    try:
        for name in (ROOT, USER):
            await post(address, "auth/role/add", {"name": name})
            await post(address, "auth/user/add", {"name": name, "password": name})
            await post(address, "auth/user/grant", {"user": name, "role": name})
        await post(address, "auth/role/grant", {"name": USER, "perm": _ALL_KEYS})
        await post(address, "auth/enable", {})
    except (OSError, OpError) as error:
        raise ClusterError(
            f"etcd did not enable authentication: {error}", "try again, or run without the option auth=on"
        ) from error
