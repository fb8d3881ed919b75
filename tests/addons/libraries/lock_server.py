"""A server with one lock, which outlives a kill. Arguments: PORT FOLDER [daemon].

A request is a line "acquire NAME SECONDS" or "release NAME". The answer is "yes" or "no".
"""

import os
import socketserver
import sys
import threading
import time


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line.endswith(b"\n"):
                with self.server.turn:
                    is_done = carry_out(*line.decode().split())
                self.wfile.write(b"yes\n" if is_done else b"no\n")


def carry_out(what, name, seconds=0):
    holder, until = os.readlink("lock").split()
    if not (name == holder if what == "release" else float(until) < time.monotonic()):
        return False
    store(name, time.monotonic() + float(seconds))
    return True


def store(holder, until):
    os.symlink(f"{holder} {until}", new := f"new-{os.getpid()}")
    os.replace(new, "lock")


if __name__ == "__main__":
    if sys.argv[3:] and os.fork():
        sys.exit()
    os.chdir(sys.argv[2])
    if not os.path.islink("lock"):
        store("nobody", 0)
    print(os.getpid(), os.getcwd(), flush=True)
    socketserver.TCPServer.allow_reuse_address, socketserver.TCPServer.request_queue_size = True, 64
    server = socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Handler)
    server.turn, server.handle_error = threading.Lock(), lambda *_: None
    server.serve_forever()
