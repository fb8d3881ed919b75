"""What operators do to etcd, through its JSON gateway; see HasAdministration."""

from __future__ import annotations

import asyncio
import hashlib
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec

from kingslayer.api.errors import OpError
from kingslayer.api.protocols import FacetFactory, Node
from kingslayer.clusters.systems.shared.answers import answers

_ANY_KEY: Final = "AA=="
ENTRIES_UNDER_WAY: Final = 600
"""A leader sends 512 messages to a silent member, which that member may still read."""
FILL_MAX: Final = 7000
FILL_AT_ONCE: Final = 50
FILL_TIMEOUT_S: Final = 2.0


class AdministeredEtcd(Protocol):
    """What the actions need of the system; system.py describes it."""

    nodes: Sequence[Node]
    facets: dict[str, FacetFactory]

    def entries_kept(self) -> int:
        """Return how many new entries it takes until a member's log has dropped the current ones."""

    async def post(self, node: Node, path: str, fields: Mapping[str, Any]) -> bytes:
        """Return the gateway's reply."""


async def compact(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Drop all old revisions. Verify this by repeating the compaction, which etcd must refuse."""
    revision = int((await _ask(etcd, node, "kv/range", key=_ANY_KEY))["header"]["revision"])
    for _ in range(2):
        try:
            await _ask(etcd, node, "kv/compaction", revision=revision, physical=True)
        except OSError as error:
            if "has been compacted" not in str(error):
                raise
            return {"compacted": revision}
    raise OSError(f"etcd accepted the compaction of revision {revision} twice, so the first one had no effect")


async def defragment(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Defragment the node's database, and return its size before and after."""
    before = await _ask(etcd, node, "maintenance/status")
    await _ask(etcd, node, "maintenance/defragment")
    after = await _ask(etcd, node, "maintenance/status")
    return {"bytes": [int(before["dbSize"]), int(after["dbSize"])]}


async def snapshot(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Fetch a backup. Its last piece must be the checksum of the others."""
    lines = (await etcd.post(node, "maintenance/snapshot", {})).splitlines()
    pieces = [b64decode(msgspec.json.decode(line).get("result", {}).get("blob", "")) for line in lines]
    data = b"".join(pieces[:-1])
    if pieces[-1:] != [hashlib.sha256(data).digest()]:
        raise OSError("the snapshot does not end with its checksum")
    return {"bytes": len(data)}


async def move_leader(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Transfer the leadership to this node or, if it leads already, to another node."""
    # `node` comes first, so it is the successor unless it leads.
    nodes = [node, *(other for other in etcd.nodes if other is not node)]
    statuses = await answers(lambda member: _ask(etcd, member, "maintenance/status"), nodes)
    leading = [name for name, status in statuses.items() if status.get("leader") == status["header"]["member_id"]]
    if (leader := next((node for node in nodes if node.name in leading), None)) is None:
        raise OSError("there is no leader to transfer the leadership from")

    successor = next((node for node in nodes if node is not leader), None)
    if successor is None:
        raise OSError("there is no other node to transfer the leadership to")
    members = (await _ask(etcd, leader, "cluster/member/list"))["members"]
    if (
        successor_id := next((member["ID"] for member in members if member.get("name") == successor.name), None)
    ) is None:
        raise OSError(f"{successor.name} is not a member")

    await _ask(etcd, leader, "maintenance/transfer-leadership", targetID=successor_id)
    if (await _ask(etcd, successor, "maintenance/status")).get("leader") != successor_id:
        raise OSError(f"{successor.name} is not the leader after the leadership was transferred to it")
    return {"from": leader.name, "to": successor.name}


async def alarm(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Raise the NOSPACE alarm for the node. The cluster then refuses writes."""
    return await _set_alarm(etcd, node, "ACTIVATE", ["NOSPACE"])


async def disarm(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Clear the NOSPACE alarm."""
    return await _set_alarm(etcd, node, "DEACTIVATE", [])


async def _set_alarm(etcd: AdministeredEtcd, node: Node, action: str, wanted: list[str]) -> dict[str, Any]:
    """Activate or deactivate a node's NOSPACE alarm, and check that etcd then lists exactly the `wanted` alarms."""
    member = (await _ask(etcd, node, "maintenance/status"))["header"]["member_id"]
    await _ask(etcd, node, "maintenance/alarm", action=action, memberID=member, alarm="NOSPACE")
    listing = await _ask(etcd, node, "maintenance/alarm", action="GET")
    alarms = [alarm["alarm"] for alarm in listing.get("alarms", ())]
    if alarms != wanted:
        raise OSError(f"etcd reports the alarms {alarms}, but {wanted} was expected")
    return {"alarms": alarms}


async def fill_log(etcd: AdministeredEtcd, node: Node) -> dict[str, Any]:
    """Fill the Raft log by deleting a missing key many times. Each delete adds a log entry, but no revision."""
    facet: Any = etcd.facets["watch"](node, {})
    wanted = min(etcd.entries_kept() + ENTRIES_UNDER_WAY, FILL_MAX)
    done = 0

    async def delete() -> None:
        nonlocal done
        while done < wanted:
            try:
                await asyncio.wait_for(facet.delete("never written"), FILL_TIMEOUT_S)
                done += 1
            except (OpError, TimeoutError):
                await asyncio.sleep(FILL_TIMEOUT_S / 10)

    try:
        await facet.open()
        await asyncio.gather(*(delete() for _ in range(FILL_AT_ONCE)))
    finally:
        await facet.close()
    return {"entries": done}


async def _ask(etcd: AdministeredEtcd, node: Node, path: str, **fields: Any) -> Any:
    return msgspec.json.decode(await etcd.post(node, path, fields))


ACTIONS: Final = {
    "compact": compact,
    "defragment": defragment,
    "snapshot": snapshot,
    "move-leader": move_leader,
    "alarm": alarm,
    "disarm": disarm,
    "fill-log": fill_log,
}
