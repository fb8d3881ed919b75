"""A refused acquire of tooz leaves its node behind. Run: python confirm_tooz_orphan.py PORT_OF_ZOOKEEPER"""

import socket
import sys
import threading
import time
import uuid
from contextlib import suppress

from tooz import coordination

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
a, b = (
    coordination.get_coordinator(f"zookeeper://{host}:{port}?timeout=4", name)
    for name, (host, port) in ((b"a", SERVER), (b"b", listener.getsockname()))
)
a.start(start_heart=True)
b.start(start_heart=True)
name = uuid.uuid4().hex.encode()

with a.get_lock(name):
    print("b acquires while a holds the lock:", b.get_lock(name).acquire(blocking=False))
time.sleep(10)
print("a acquires 10 s after its release:", a.get_lock(name).acquire(blocking=False))
b.stop()
with a.get_lock(name)(blocking=3):
    print("a acquires after b has ended: True")
a.stop()
