"""The HTTP server of one node.

python3 server.py IP PEERS FOLDER (forwarding | leader-only) MISTAKE SNAPSHOT_EVERY
"""

import asyncio
import json
import os
import re
import sys
from contextlib import closing, suppress
from functools import partial

from raft_holds import COMMIT_TIMEOUT_S, UNKNOWN, Service
from raft_links import listen
from raft_log import Log
from raft_node import Raft

PORT = 7000


async def route(service, design, request):
    raft = service.raft
    if request["op"] == "status":
        return 200, {"role": "leader" if raft.leads else "follower", "term": raft.log.term, "leader": raft.leader}
    if request["op"] == "health":
        return (200, {}) if raft.leader else UNKNOWN
    if request["op"] == "members":
        return 200, raft.members
    if design == "leader-only" or raft.leads or raft.ip not in raft.members:
        return await service.execute(request)

    if raft.leader is None:
        return UNKNOWN
    status, body = await raft.links.call(raft.leader, ["execute", request], COMMIT_TIMEOUT_S) or UNKNOWN
    return UNKNOWN if status == 421 else (status, body)


async def serve_http(answer, reader, writer):
    with closing(writer), suppress(OSError, EOFError):
        while True:
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            length = re.search(r"(?i)content-length: *(\d+)", head)
            data = await reader.readexactly(int(length[1]) if length else 0)
            request = json.loads(data or "{}") | {"op": head.split()[1].removeprefix("/")}

            status, result = await answer(request)
            body = json.dumps(result).encode()
            writer.write(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))


async def simulated(arguments, environment):
    ip, peers, folder, design, mistake, snapshot_every = arguments
    async with asyncio.TaskGroup() as tasks:
        log = Log(folder, mistake)
        make_raft = partial(Raft, ip, peers.split(","), log, tasks=tasks, snapshot_every=int(snapshot_every))
        service = Service(mistake, make_raft)
        raft = service.raft

        handlers = (raft.pre_vote, raft.vote, raft.append, raft.install, service.execute)
        await listen(ip, {handler.__name__: handler for handler in handlers})
        await asyncio.start_server(partial(serve_http, partial(route, service, design)), ip, PORT)
        tasks.create_task(raft.hold_elections())
        tasks.create_task(service.reap())


if __name__ == "__main__":
    asyncio.run(simulated(sys.argv[1:], os.environ))
