"""redis-py sends a command again when its answer is lost. Run: python confirm_resend.py PORT_OF_REDIS"""

import socket
import sys
import threading
import uuid
from contextlib import suppress

import redis

SERVER = ("127.0.0.1", int(sys.argv[1]))
lose_next_answer = threading.Event()


def forward(source, target, is_answer):
    with suppress(OSError):
        while data := source.recv(65536):
            if is_answer and lose_next_answer.is_set():
                lose_next_answer.clear()
                break
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


def proxy(listener):
    while True:
        client = listener.accept()[0]
        server = socket.create_connection(SERVER)
        threading.Thread(target=forward, args=(client, server, False), daemon=True).start()
        threading.Thread(target=forward, args=(server, client, True), daemon=True).start()


listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=proxy, args=(listener,), daemon=True).start()
client = redis.Redis(*listener.getsockname())
key = uuid.uuid4().hex
client.ping()

lose_next_answer.set()
print("one INCR of a new key:", client.incr(key))
client.delete(key)

lose_next_answer.set()
print("acquire of a free lock:", client.lock(key).acquire(blocking_timeout=3))
print("another client, 3 s later:", redis.Redis(*SERVER).lock(key).acquire(blocking=False), "TTL", client.ttl(key))
client.delete(key)
