"""The same requests on one node, without Raft. Holds expire when a request finds them overdue.

python3 single_server.py IP FOLDER TRAIT+TRAIT…

Without a trait it keeps every promise. benchmarks/generated/weaker.py and controls.py list the traits.
"""

import asyncio
import json
import os
import signal
import sys
import time
from functools import partial
from pathlib import Path

from raft_holds import response
from raft_log import exit_on_disk_error
from raft_state import State
from server import PORT, serve_http

PAUSED_S = 0.5
RESTART_MISTAKES = {"keeps-dump", "trusts-first-recovery", "stops-with-recovered-state"}


def mishandle_restarts(log, traits):
    """Keep a copy of the log, and go back to it at the wrong time. Each mistake needs a certain pair of restarts."""
    copy = log.with_name("copy")
    stopped = log.with_name("stopped")
    was_stopped = stopped.exists()
    has_crashed = log.exists() and not was_stopped
    stopped.unlink(missing_ok=True)

    if "trusts-first-recovery" in traits and was_stopped:
        copy.unlink(missing_ok=True)
    if copy.exists() and "stops-with-recovered-state" not in traits:
        write_durably(log, copy.read_bytes())
    if has_crashed and "keeps-dump" not in traits:
        write_durably(copy, log.read_bytes())

    def stop(*_):
        if "keeps-dump" in traits:
            write_durably(copy, log.read_bytes())
        if "stops-with-recovered-state" in traits and has_crashed:
            write_durably(log, copy.read_bytes())
        write_durably(stopped, b"")
        sys.exit(0)

    signal.signal(signal.SIGTERM, stop)


def write_durably(path, data):
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    directory = os.open(path.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


class Table:
    def __init__(self, folder, traits):
        self.traits = traits
        self.now_s = time.time if "time-of-day" in traits else time.monotonic
        self.state = State()
        self.index = 0
        self.ran_at_s = time.monotonic()

        path = Path(folder, "commands")
        if not RESTART_MISTAKES.isdisjoint(traits):
            mishandle_restarts(path, traits)
        size = 0
        data = path.read_bytes() if path.exists() and "in-memory" not in traits else b""
        for line in data.split(b"\n")[:-1]:
            try:
                self._apply(json.loads(line))
            except ValueError:
                break  # a torn write
            size += len(line) + 1

        with exit_on_disk_error():
            self.file = path.open("ab")
            self.file.truncate(size)
            os.fsync(self.file.fileno())
            directory = os.open(folder, os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)
        self.react("restart")

    def react(self, event):
        for action in ("frees", "drops", "recounts", "prolongs"):
            if f"{action}-at-{event}" in self.traits:
                self._store({"op": action})

    def notice_pause(self):
        if time.monotonic() - self.ran_at_s > PAUSED_S:
            self.react("pause")
        self.ran_at_s = time.monotonic()

    async def answer(self, request):
        self.notice_pause()
        if request["op"] == "health":
            return 200, {}

        now_s = self.now_s()
        for key, hold in [*self.state.holds.items()]:
            if hold["time_s"] + hold["ttl_ms"] / 1000 <= now_s:
                self._store({"op": "expire", "key": key, "version": hold["version"]})

        result = self._store(request | {"id": os.urandom(8).hex(), "time_s": now_s})
        is_report = request["op"] in ("release", "complete")
        return (200, {}) if is_report and "never-refuses" in self.traits else response(result)

    def _store(self, command):
        result = self._apply(command)
        if result is not None:
            with exit_on_disk_error():
                self.file.write(f"{json.dumps(command)}\n".encode())
                self.file.flush()
                if "no-fsync" not in self.traits:
                    os.fsync(self.file.fileno())
        return result

    def _apply(self, command):
        state = self.state
        match command["op"]:
            case "frees":
                state.holds.clear()
            case "drops":
                state.tasks = {key: task for key, task in state.tasks.items() if key in state.holds}
            case "recounts":
                self.index = 0
            case "prolongs":
                state.holds = {key: hold | {"time_s": 1e18} for key, hold in state.holds.items()}
            case _:
                result = state.execute(self.index + 1, command)
                if result is not None:
                    self.index += 1
                return result
        return {}


async def simulated(arguments, environment):
    ip, folder, traits = arguments
    table = Table(folder, traits.split("+"))
    await asyncio.start_server(partial(serve_http, table.answer), ip, PORT)
    while True:
        await asyncio.sleep(PAUSED_S / 2)
        table.notice_pause()


if __name__ == "__main__":
    asyncio.run(simulated(sys.argv[1:], os.environ))
