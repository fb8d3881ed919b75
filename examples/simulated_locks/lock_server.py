"""A lock server with fencing tokens: python3 lock_server.py IP LOG_FILE [no-fsync]

A request is a line of JSON: [what, key, token, ttl_s]. The reply is the token of the grant, or 0 for a refusal.
"""

import asyncio
import json
import os
import sys
import time

PORT = 8080


class Locks:
    """The locks. Each change is in the log before a client hears of it."""

    def __init__(self, path, flushes):
        self._grants = {}
        self._flushes = flushes
        self._log = open(path, "a+")
        self._log.seek(0)
        for line in self._log:  # nobody knows how long the server was down, so each lock gets its whole time again
            self._apply(*json.loads(line))
        os.fsync(self._log.fileno())  # clients may now hear of what the last process wrote just before its end

    def handle(self, what, key, token, ttl_s):
        """Return the reply to a request."""
        last, end_s = self._grants.get(key, (0, 0))
        if time.monotonic() >= end_s and end_s:
            self._change(key, last, 0)  # otherwise a restart would bring the lock back
            end_s = 0
        if what == "take":
            return 0 if end_s else self._change(key, last + 1, ttl_s)
        if not end_s or token != last:
            return 0
        return token if what == "is_held" else self._change(key, token, ttl_s)

    def _change(self, key, token, ttl_s):
        print(json.dumps([key, token, ttl_s]), file=self._log, flush=True)
        if self._flushes:
            os.fsync(self._log.fileno())
        self._apply(key, token, ttl_s)
        return token

    def _apply(self, key, token, ttl_s):
        self._grants[key] = token, time.monotonic() + ttl_s if ttl_s else 0


async def simulated(arguments, environment):
    """Serve until killed. kingslayer calls this in a simulation, and the last line does on a real machine."""
    ip, path, *bugs = arguments
    locks = Locks(path, flushes="no-fsync" not in bugs)

    async def serve(reader, writer):
        while request := await reader.readline():
            try:
                writer.write(b"%d\n" % locks.handle(*json.loads(request)))
            except OSError:
                os._exit(1)  # nobody knows what is on the disk now
        writer.close()

    await (await asyncio.start_server(serve, ip, PORT)).serve_forever()


if __name__ == "__main__":
    asyncio.run(simulated(sys.argv[1:], os.environ))
