"""A client program that asks a node of dqlite who leads. Only its wire protocol tells that, not the demo's API."""

import json
import socket
import struct
import sys

VERSION = struct.pack("<Q", 1)
HEADER = struct.Struct("<IB3x")  # the size of the body in words of 8 bytes, and the type
ASK_FOR_LEADER = 0
NODE = 1


def leader_of(ip: str, port: int) -> str:
    """Return the IP address of the leader that a node knows; "" if it knows none."""
    with socket.create_connection((ip, port), timeout=1) as connection, connection.makefile("rb") as answer:
        connection.sendall(VERSION + HEADER.pack(1, ASK_FOR_LEADER) + bytes(8))
        words, kind = HEADER.unpack(answer.read(HEADER.size))
        _, address = struct.unpack(f"<Q{8 * words - 8}s", answer.read(8 * words))
    if kind != NODE:
        raise OSError(f"an answer of type {kind}")
    return address.rstrip(b"\0").decode().partition(":")[0]


def answer_to(request: dict, ip: str, port: int) -> dict:
    """Return the answer to one line from kingslayer."""
    if request["f"] != "status":
        return {"type": "ok"}
    try:
        leader = leader_of(ip, port)
    except (OSError, struct.error) as error:
        return {"type": "fail", "error": str(error)}
    return {"type": "ok", "value": {"role": "leader" if leader == ip else "follower", "leader": leader}}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(answer_to(json.loads(line), sys.argv[1], int(sys.argv[2]))), flush=True)
