"""The same requests on one node, which saves its whole state in one file: `file_server.py IP FOLDER MISTAKE`."""

import asyncio
import json
import os
import signal
import sys
from functools import partial
from pathlib import Path

from raft_holds import response
from raft_log import exit_on_disk_error
from raft_state import State
from server import PORT, serve_http


class Table:
    def __init__(self, folder, mistake):
        self.path = Path(folder, "state")
        self.draft = self.path if mistake == "rewrites-in-place" else self.path.with_suffix(".new")
        if mistake == "hangs-on-draft" and self.draft.exists():
            self.draft.unlink()
            signal.pause()
        data = self.path.read_bytes() if self.path.exists() else b""
        self.state = State(**json.loads(data or "{}"))
        self._save()

    async def answer(self, request):
        if request["op"] == "health":
            return 200, {}
        result = self.state.execute(0, request)
        if request["op"] == "put":
            self._save()
        return response(result)

    def _save(self):
        with exit_on_disk_error():
            with self.draft.open("w") as file:
                file.write(json.dumps(vars(self.state)))
                file.flush()
                os.fsync(file.fileno())
            if self.draft != self.path:
                self.draft.replace(self.path)
                folder = os.open(self.path.parent, os.O_RDONLY)
                os.fsync(folder)
                os.close(folder)


async def main(ip, folder, mistake):
    server = await asyncio.start_server(partial(serve_http, Table(folder, mistake).answer), ip, PORT)
    await server.serve_forever()


asyncio.run(main(*sys.argv[1:]))
