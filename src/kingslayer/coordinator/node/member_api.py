"""The requests about the members of the cluster.

| request | body | does |
|---|---|---|
| `GET /members` | | returns the members, linearizably |
| `POST /members` | `{"address": …, "votes": …}` | adds one, which votes when it has caught up, or never |
| `DELETE /members/ID` | | removes one |
| `GET /health` | | what this node knows of the members: when it heard of them, and their load |
"""

from __future__ import annotations

import ipaddress
from collections.abc import Hashable, Mapping
from typing import Final

from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import BadRequestError, Fields, HttpRoute, text, whole
from kingslayer.coordinator.raft.members import JOINING, LEARNER


def _members(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    def query(state: ReplicatedState) -> RequestOutcome:
        members = state.members.now.members
        return outcome(DONE, members=[{"id": number, **member._asdict()} for number, member in members.items()])

    replica.read(client, query)


def _add(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    address = _address(text(fields.get("address"), "address"))
    votes = fields.get("votes", True)
    if type(votes) is not bool:
        raise BadRequestError('"votes" must be true or false')
    replica.write(client, ["member", "add", address, JOINING if votes else LEARNER])


def _address(given: str) -> str:
    """Return IP:PORT in its usual form, so that no two members get one address."""
    ip, _, port = given.rpartition(":")
    try:
        ip = str(ipaddress.ip_address(ip))
    except ValueError:
        raise BadRequestError('"address" is not in the form IP:PORT') from None
    if "%" in ip:
        raise BadRequestError(
            '"address" must not have an IPv6 zone (the part after %), because other machines cannot use it'
        )
    if not 0 < whole(port, "address") < 1 << 16:
        raise BadRequestError('the port in "address" must be from 1 to 65535')
    return f"{ip}:{int(port)}"


def _remove(replica: Replica, client: Hashable, name: str, fields: Fields) -> None:
    replica.write(client, ["member", "remove", whole(name, "the member's id")])


def _health(replica: Replica, client: Hashable, name: str, fields: Fields) -> RequestOutcome:
    """Return the health of the members in the applied state, and of those in the log's newest configuration.

    Both are listed, because a node that starts without a majority applies nothing.
    """
    health = replica.health.of
    return outcome(DONE, members=health(replica.state.members.now), newest=health(replica.raft.members.now))


MEMBER_ROUTES: Final[Mapping[str, Mapping[str, HttpRoute]]] = {
    "members": {"GET": HttpRoute(_members), "POST": HttpRoute(_add, "address votes"), "DELETE": HttpRoute(_remove)},
    "health": {"GET": HttpRoute(_health)},
}
