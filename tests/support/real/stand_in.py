"""A correct server of somebody else, for descriptions: python3 stand_in.py QUIRK VERSION OWN_IP ALL_IPS…

Each key lives in the memory of one node, and the others answer 421. That node is the first, unless QUIRK is "sharded".
A key has a version. There is one queue, and there are logs whose offsets begin at 0. Its role is only a label.
"""

import asyncio
import json
import re
import sys
import time
import zlib
from contextlib import closing, suppress
from urllib.parse import parse_qsl
from urllib.request import urlopen

PORT = 7000
ODD_READS = {10: b"Error: shutting down", 15: b'{"value": "Error: closed", "version": 1}'}
"""With the quirk "odd", the answers to the reads with these numbers."""


class StandIn:
    """The server of one node."""

    def __init__(self, quirk, version, ip, *ips):
        self.quirk, self.version, self.ip, self.ips = quirk, version, ip, ips
        self.keys, self.logs, self.queue, self.reads, self.leader = {}, {}, {}, 0, ips[0]

    def answer(self, verb, target, body):
        """Return the status and the body of the answer."""
        path, _, query = target.partition("?")
        _, kind, key = f"{path}/".split("/", 2)
        given = dict(parse_qsl(query)) | json.loads(body or "{}")
        if kind == "admin":
            return 200, self.admin(key[:-1], given)
        shard = zlib.crc32((kind if kind == "queue" else key).encode()) if self.quirk == "sharded" else 0
        owner = self.ips[shard % len(self.ips)]
        return getattr(self, f"{verb.lower()}_{kind}")(key, given) if owner == self.ip else (421, {"leader": owner})

    def admin(self, what, given):
        if what in ("transfer", "follow"):
            self.leader = given["to"]
        for other in set(self.ips) - {self.ip} if what == "transfer" else ():
            urlopen(f"http://{other}:{PORT}/admin/follow?to={self.leader}").close()
        role = "leader" if self.leader == self.ip else "follower"
        return {"role": role, "leader": self.leader, "version": f"stand-in v{self.version} (linux)"}

    def get_keys(self, key, given):
        self.reads += 1
        if self.quirk == "odd" and self.reads in ODD_READS:
            return 200, ODD_READS[self.reads]
        return (200, self.keys[key]) if key in self.keys else (404, None)

    def put_keys(self, key, given):
        old = self.keys.get(key, {"value": None, "version": 0})
        if any(given.get(f"if_{name}", old[name]) != old[name] for name in old):
            return 409, None
        self.keys[key] = {"value": given["value"], "version": old["version"] + 1}
        return 200, None

    def put_queue(self, key, given):
        self.queue[f"r{given['value']}"] = (given["value"], 0)
        return 200, None

    def post_queue(self, key, given):
        for receipt, (value, hidden_until) in self.queue.items():
            if hidden_until < time.monotonic():
                self.queue[receipt] = (value, time.monotonic() + 1)
                return 200, {"value": value, "receipt": receipt}
        return 404, None

    def delete_queue(self, key, given):
        self.queue.pop(key[:-1], None)
        return 200, None

    def put_logs(self, key, given):
        self.logs.setdefault(key, []).append(given["value"])
        return 200, {"offset": len(self.logs[key]) - 1}

    def get_logs(self, key, given):
        found = [{"at": at, "value": value} for at, value in enumerate(self.logs.get(key, ()))]
        return (200, found[int(given["from"]) :][:20]) if found else (404, None)

    async def serve(self, reader, writer):
        """Answer the requests of one connection."""
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                size = re.search(r"content-length: *(\d+)", head.lower())
                status, body = self.answer(*head.split()[:2], await reader.readexactly(int(size[1]) if size else 0))
                data = body if isinstance(body, bytes) else json.dumps(body).encode()
                writer.write(f"HTTP/1.1 {status} \r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)


CLIENT = '[client]\nport = 7000\nnot_leader = 421\nredirect = "/leader"\n'
NO_CAS = """[client.register]
read = { request = "GET /keys/{key}", result = "/value", version = "/version", no = 404 }
write = { request = "PUT /keys/{key}", json = { value = "{value}" } }
"""
BY_VALUE = NO_CAS + 'cas = { request = "PUT /keys/{key}", json = { value = "{new}", if_value = "{old}" }, no = 409 }\n'
BY_VERSION = BY_VALUE.replace('if_value = "{old}"', 'if_version = "{old.version}"')
QUEUE = """[client.queue]
enqueue = { request = "PUT /queue", json = { value = "{value}" } }
dequeue = { request = "POST /queue", result = "/value", receipt = "/receipt", no = 404 }
acknowledge = "DELETE /queue/{receipt}"
"""
LOG = """[client.log]
send = { request = "PUT /logs/{key}", json = { value = "{message}" }, result = "/offset", first_offset = 0 }
poll = { request = "GET /logs/{key}?from={offset}", offset = "/at", message = "/value", no = 404 }
"""
ADMIN = """[status]
request = "GET /admin/status"
role = "/role"
leader = "/leader"
[actions]
snapshot = "POST /admin/snapshot"
move-leader = { request = "POST /admin/transfer", json = { to = "{member.ip}" } }
[upgrade]
version = { request = "GET /admin/version", result = "/version" }
"""


def description(tables, quirk="none"):
    """Return a description of this server with these tables."""
    start = f"python3 {__file__} {quirk} {{version}} {{ip}} {{peers:words}}"
    return f'[server]\nstart = "{start}"\nfiles = ["{__file__}"]\nready = "GET /admin/status"\n{CLIENT}{tables}'


async def main():
    """Serve until killed."""
    node = StandIn(*sys.argv[1:])
    await (await asyncio.start_server(node.serve, node.ip, PORT)).serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
