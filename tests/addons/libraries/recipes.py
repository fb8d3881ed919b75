"""Small libraries for `Workers.check`: ids in memory, and a lock that ends with its connection."""

import itertools
import socket
import threading
from contextlib import nullcontext

from kingslayer import Operation, Primitive, Role, Server, Workers

SERVER = """
import socketserver, sys
holders = {}
class Session(socketserver.StreamRequestHandler):
    def handle(self):
        for f, key in map(bytes.split, self.rfile):
            if f == b"take":
                is_ok = holders.get(key) is not self and holders.setdefault(key, self) is self
            else:
                is_ok = holders.get(key) is self and holders.pop(key)
            self.wfile.write(b"y" if is_ok else b"n")
    def finish(self):
        for key in [key for key, holder in holders.copy().items() if holder is self]:
            del holders[key]
class Listener(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64
Listener(("", int(sys.argv[1])), Session).serve_forever()
"""

counter = Primitive("counter", {"add": Operation("key", returns=int)})
take = Operation("key", returns=int, role=Role.TAKE, ephemeral=True)
mutex = Primitive("session_lock", {"take": take, "give": Operation("grant", role=Role.END)})
TOTALS: dict[str, int] = {}


@counter.step("It counts", initial=0)
def counts(total, request):
    return total + 1 if request.ok and request.result == total + 1 else None


@mutex.step("One session has it", initial=0)
def exclusive(holder, request):
    is_take = request.f == "take"
    if request.ok != (holder == (0 if is_take else request.grant)):
        return None
    if not request.ok:
        return holder
    return request.grant if is_take else 0


class Counter:
    guard = threading.Lock()

    def __init__(self, worker):
        pass

    def add(self, key):
        with self.guard:
            total = TOTALS.get(key, 0) + 1
            TOTALS[key] = total
        return total


class RacyCounter(Counter):
    guard = nullcontext()  # type: ignore[assignment]


class FailingCounter(Counter):
    calls = itertools.count(1)

    def add(self, key):
        if next(self.calls) % 50 == 0:
            raise RuntimeError("cancelled by a deadlock")
        return super().add(key)


class Lock:
    def __init__(self, worker, address):
        self.connection = socket.create_connection((address.host, address.port))
        self.keys = {}
        self.numbers = itertools.count(1)

    def ask(self, line):
        self.connection.sendall(f"{line}\n".encode())
        if answer := self.connection.recv(1):
            return answer == b"y"
        raise ConnectionResetError

    def take(self, key):
        grant = next(self.numbers)
        self.keys[grant] = key
        return self.ask(f"take {key}") and grant

    def give(self, grant):
        return grant in self.keys and self.ask(f"give {self.keys.pop(grant)}")

    def close(self):
        self.connection.close()


locks = Workers(Lock, server=Server(command=["python3", "-c", SERVER, "{port}"]))
