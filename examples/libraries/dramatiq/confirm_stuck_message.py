"""Dramatiq on Redis does not deliver a message while its worker lives, if the answer to one fetch is lost.

Run it beside an empty Redis: python confirm_stuck_message.py PORT
"""

import select
import socket
import sys
import threading
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

REDIS = ("127.0.0.1", int(sys.argv[1]))
listener = socket.create_server(("127.0.0.1", 0))
is_cut = threading.Event()
ran = []


def forward(client):
    """Pass everything on, but close the connection in place of the first answer that carries the victim."""
    with client, socket.create_connection(REDIS) as server:
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            if source is server and b"victim" in data and not is_cut.is_set():
                return is_cut.set()
            (client if source is server else server).sendall(data)
    return None


def accept():
    while True:
        threading.Thread(target=forward, args=listener.accept()[:1], daemon=True).start()


def start_worker(port):
    """Start a worker that counts as dead after a second, and looks for dead workers with each command."""
    broker = RedisBroker(url=f"redis://127.0.0.1:{port}", heartbeat_timeout=1000, maintenance_chance=1_000_000)
    actor = dramatiq.actor(lambda name: ran.append(name), actor_name="note", broker=broker)
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=100)
    worker.start()
    return worker, actor


threading.Thread(target=accept, daemon=True).start()
worker, note = start_worker(listener.getsockname()[1])
for name in ("before", "victim", "after"):
    note.send(name)
    time.sleep(1)
time.sleep(20)
held = {key: note.broker.client.scard(key) for key in note.broker.client.keys("dramatiq:__acks__*")}
print("ran:", ran, "held:", held)
worker.stop()
worker, _ = start_worker(REDIS[1])
time.sleep(5)
worker.stop()
print("after the worker was replaced:", ran)
