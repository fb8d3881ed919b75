"""A correct, durable server of locks, elections, leases, tasks and registers, for any form of forms.py.

    python3 server.py IP FOLDER

It knows a holder by whatever a request sends: `token`, `who`, or neither. A request with `quiet` always gets 200.
"""

import asyncio
import json
import os
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

FOR_EVER_S = 1e9
WAIT_S = 0.7
EXPIRED_S = 1e-9
"""The end of a hold that has expired. That of a released one is 0."""


class Server:
    def __init__(self, folder):
        self.rows = {}
        self.version = 0
        path = Path(folder, "changes")
        stored = path.read_text() if path.exists() else ""
        for row in map(json.loads, stored.splitlines()):
            # A restart ends each connection, and begins each time to live again.
            if row.get("until_s", 0) > EXPIRED_S:
                row["until_s"] = 0 if row["connection"] else time.monotonic() + row["ttl_s"]
            self.rows[row["key"]] = row
            self.version = row["version"]
        self.file = path.open("a")

    def store(self, key, **fields):
        self.version += 1
        row = self.rows[key] = self.rows.get(key, {"key": key}) | fields | {"version": self.version}
        print(json.dumps(row), file=self.file, flush=True)
        os.fsync(self.file.fileno())
        return row

    def valid(self, key):
        row = self.rows.get(key, {})
        if row.get("until_s", 0) > time.monotonic():
            return row
        if row.get("until_s", 0) > EXPIRED_S:  # a restart must not revive what a client was told has ended
            self.store(key, until_s=EXPIRED_S)
        return None

    def own(self, request):
        """Return the row that a holder's request is about, if that holder still has it."""
        row = self.rows.get(request["key"], {}) if request.get("lazy") else self.valid(request["key"])
        if not (row and row.get("until_s")):
            return None
        return row if all(request[name] == row[name] for name in ("token", "who") if name in request) else None

    def hand_out(self, key, request, **fields):
        ttl_s = request.get("ttl_s") or FOR_EVER_S
        holder = {"token": self.version + 1, "who": request.get("who"), "connection": request["connection"]}
        return self.store(key, ttl_s=ttl_s, until_s=time.monotonic() + ttl_s, **holder, **fields)

    async def health(self, request):
        return {"is_up": True}

    async def take(self, request):
        give_up_s = time.monotonic() + WAIT_S * request.get("waits", False)
        while self.valid(request["key"]) and time.monotonic() < give_up_s:
            await asyncio.sleep(0.05)
        return None if self.valid(request["key"]) else self.hand_out(request["key"], request)

    async def lease(self, request):
        return self.hand_out(f"lease{self.version}", request)

    async def renew(self, request):
        if row := self.own(request):
            ttl_s = request.get("ttl_s") or row["ttl_s"]
            return self.store(row["key"], ttl_s=ttl_s, until_s=max(row["until_s"], time.monotonic() + ttl_s))
        return None

    async def check(self, request):
        return self.own(request)

    async def release(self, request):
        return self.own(request) and self.store(request["key"], until_s=0)

    async def look(self, request):
        return self.valid(request["key"])

    async def put(self, request):
        lease = request.get("lease")
        if lease and not self.valid(lease):
            return None
        return self.store(request["key"], value=request["value"], lease=lease)

    async def get(self, request):
        row = self.rows.get(request["key"])
        return None if row and row["lease"] and not self.valid(row["lease"]) else row

    async def submit(self, request):
        attempts = request.get("attempts", FOR_EVER_S)
        return self.rows.get(request["key"]) or self.store(request["key"], attempts=attempts, is_done=False, token=0)

    async def claim(self, request):
        for key, row in self.rows.items():
            if row["attempts"] and not row["is_done"] and not self.valid(key):
                return self.hand_out(key, request, attempts=row["attempts"] - 1)
        return None

    async def complete(self, request):
        return self.own(request) and self.store(request["key"], is_done=True, until_s=0, result=request.get("result"))

    async def status(self, request):
        row = self.rows.get(request["key"])
        if row is None:
            return None
        if row["is_done"]:
            return row | {"state": "completed"}
        waiting = "submitted" if row["attempts"] else "failed"
        return row | {"state": "claimed" if self.valid(row["key"]) else waiting, "result": None}

    async def serve(self, reader, writer):
        connection = os.urandom(8).hex()
        with closing(writer), suppress(OSError, EOFError):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
                headers = dict(line.split(": ", 1) for line in lines if line)
                request = json.loads(await reader.readexactly(int(headers.get("content-length", 0))) or "{}")
                request["connection"] = connection if request.get("is_bound") else None

                row = await getattr(self, first.split()[1].strip("/"))(request)
                body = json.dumps(row or {})
                status = 200 if row or request.get("quiet") else 409
                writer.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        for row in self.rows.values():
            if row.get("connection") == connection:
                row["until_s"] = 0


async def simulated(arguments, environment):
    ip, folder = arguments
    await asyncio.start_server(Server(folder).serve, ip, 7000, backlog=512)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(simulated(sys.argv[1:], os.environ))
