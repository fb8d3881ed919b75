"""A small key-value server, the system under test. One node is the primary; the others pass requests on to it.

    python3 kv_server.py OWN_IP PRIMARY_IP LOG_FILE [--cache]

A request is a line of JSON: ["read", key], ["write", key, value] or ["cas", key, old, new]. The reply is a line, too:
[done, value]. If the server cannot tell what became of a request, it closes the connection.

With --cache the other nodes answer reads from what they saw last. That is a bug, which the tests must find.
"""

import asyncio
import json
import os
import sys

PORT = 8080


class Primary:
    """Holds the data. It handles one request at a time, and flushes each change to its log before it replies."""

    def __init__(self, path):
        self._values = {}
        self._log = open(path, "a+b")
        self._log.seek(0)
        size = 0
        for record in self._log:
            if record.endswith(b"\n"):
                self._values.update(json.loads(record))
                size += len(record)
        self._log.truncate(size)  # a crash can leave a part of the last record, which no client was told of
        os.fsync(self._log.fileno())  # what clients can read from now on must survive a power failure

    async def handle(self, what, key, *values):
        """Return the reply to a request."""
        current = self._values.get(key)
        if what == "read":
            return True, current
        if what == "cas" and current != values[0]:
            return False, current
        self._store({key: values[-1]})
        self._values[key] = values[-1]
        return True, values[-1]

    def _store(self, change):
        record = json.dumps(change).encode() + b"\n"
        try:
            self._log.write(record)
            self._log.flush()
            os.fsync(self._log.fileno())
        except (OSError, MemoryError) as error:
            # A part of the record may be on the disk. The next start reads the log and finds out.
            print(f"the log cannot be written: {error!r}", flush=True)
            os._exit(1)


class Proxy:
    """Passes each request on to the primary, once."""

    def __init__(self, primary, cache):
        self._primary = primary
        self._cache = {} if cache else None

    async def handle(self, what, key, *values):
        """Return the primary's reply to a request."""
        if self._cache is not None and what == "read" and key in self._cache:
            return True, self._cache[key]
        done, value = await asyncio.wait_for(self._ask(what, key, *values), timeout=1)
        if self._cache is not None:
            self._cache[key] = value
        return done, value

    async def _ask(self, *request):
        reader, writer = await asyncio.open_connection(self._primary, PORT)
        try:
            writer.write(json.dumps(request).encode() + b"\n")
            return json.loads(await reader.readuntil())
        finally:
            writer.close()


async def serve(store, reader, writer):
    """Answer the requests of one connection."""
    try:
        while request := await reader.readline():
            reply = await store.handle(*json.loads(request))
            writer.write(json.dumps(reply).encode() + b"\n")
            await writer.drain()
    except (OSError, EOFError, MemoryError) as error:
        print(f"a request failed: {error!r}", flush=True)
    finally:
        writer.close()


async def main(ip, primary, log, *flags):
    """Serve until killed."""
    store = Primary(log) if ip == primary else Proxy(primary, "--cache" in flags)
    server = await asyncio.start_server(lambda *streams: serve(store, *streams), ip, PORT, backlog=128)
    print(f"serving on {ip}, the primary is {primary}", flush=True)
    await server.serve_forever()


async def simulated(arguments, environment):
    """Do the same in a simulation: kingslayer run kv_system:Kv --backend simulated"""
    await main(*arguments)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
