"""A refused acquire of kazoo leaves its node behind. Run: python confirm_orphan.py PORT_OF_ZOOKEEPER"""

import socket
import sys
import threading
import time
import uuid
from contextlib import suppress

from kazoo.client import KazooClient

SERVER = ("127.0.0.1", int(sys.argv[1]))
DELETE = (2).to_bytes(4, "big")
has_lost = threading.Event()


def forward(source, target, is_request):
    """Close the connection in place of the first request to delete a node."""
    with suppress(OSError):
        while data := source.recv(65536):
            if is_request and data[8:12] == DELETE and not has_lost.is_set():
                has_lost.set()
                break
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


def proxy(listener):
    while True:
        client = listener.accept()[0]
        server = socket.create_connection(SERVER)
        threading.Thread(target=forward, args=(client, server, True), daemon=True).start()
        threading.Thread(target=forward, args=(server, client, False), daemon=True).start()


listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=proxy, args=(listener,), daemon=True).start()
a, b = (KazooClient(f"{host}:{port}", timeout=4) for host, port in (SERVER, listener.getsockname()))
a.start()
b.start()
path = f"/{uuid.uuid4().hex}"

with a.Lock(path, "a"):
    print("b acquires while a holds the lock:", b.Lock(path, "b").acquire(blocking=False))
time.sleep(10)
print("a acquires 10 s after its release:", a.Lock(path, "a").acquire(blocking=False))
print("contenders:", a.Lock(path).contenders(), "- the session of b is", b.state)
b.stop()
a.delete(path, recursive=True)
a.stop()
