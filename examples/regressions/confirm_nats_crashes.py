"""Crashes that NATS does not get over. Run as root:  unshare -mn python confirm_nats_crashes.py NATS-SERVER

It needs strace, which fails a system call or kills the server in it. Every write is flushed (`sync_interval: always`).
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path

from loop_disk import cut_power, mount_new, run


def fails_at(call, how=""):
    return ["strace", "-qq", "-f", "-o", os.devnull, f"--trace={call}", f"--inject={call}:error=EIO{how}"]


def kills_at(call):
    return fails_at(call, ":signal=KILL")


def ask(subject, text):
    with suppress(OSError), socket.create_connection(("127.0.0.1", 4222), 5) as connection:
        connection.sendall(f"CONNECT {{}}\r\nSUB r 1\r\nPUB {subject} r {len(text)}\r\n{text}\r\n".encode())
        return next((json.loads(line) for line in connection.makefile() if line.startswith("{")), None)
    return None


def health():
    connection = HTTPConnection("127.0.0.1", 8222)
    connection.request("GET", "/healthz")
    return connection.getresponse().read().decode()


def main(nats):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        image = folder / "image"
        home = folder / "home"
        argv = [nats, "-m", "8222", "-c", folder / "conf"]
        (folder / "conf").write_text(f'jetstream {{ store_dir: "{home}", sync_interval: always }}')

        def start():
            server = stack.enter_context(subprocess.Popen(argv, stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            while not ask("$JS.API.INFO", ""):
                time.sleep(0.1)
            return server

        def end(server, when):
            print(f"{when}: {ask('$JS.API.STREAM.INFO.s', '')['state']['messages']} messages; health: {health()}")
            server.kill()
            server.wait()

        run("ip", "link", "set", "lo", "up")
        mount_new(stack, image, home)
        server = start()
        ask("$JS.API.STREAM.CREATE.s", '{"name": "s"}')
        ask("s", "first")
        run("sync", "-f", home)
        with subprocess.Popen([*kills_at("fsync"), "-p", str(server.pid)]):
            time.sleep(1)
            ask("s", "second")
        end(start(), "after a kill before a flush")
        cut_power(image, home)
        end(start(), "after a power failure")
        server = start()
        with subprocess.Popen([*fails_at("fsync"), "-p", str(server.pid)]):
            time.sleep(1)
            print("a message whose flush fails:", ask("s", "third"))
            print("a read:", ask("$JS.API.STREAM.MSG.GET.s", '{"last_by_subj": "s"}').get("message"))
            end(server, "after the failed flush")
        cut_power(image, home)
        end(start(), "after a power failure")
        subprocess.run([*kills_at("unlinkat"), *argv], stderr=subprocess.DEVNULL, check=False)
        end(start(), "after a kill before the first removal of a start")


if __name__ == "__main__":
    main(*sys.argv[1:])
