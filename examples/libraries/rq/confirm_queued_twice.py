"""RQ runs a job twice if the answer to its `enqueue` is lost, because redis-py sends the transaction again.

Run it beside an empty Redis: python confirm_queued_twice.py PORT
"""

import select
import socket
import sys
import threading

from redis import Redis
from rq import Queue, SimpleWorker

REDIS = ("127.0.0.1", int(sys.argv[1]))
listener = socket.create_server(("127.0.0.1", 0))
is_cut = threading.Event()


def forward(client):
    """Pass everything on, but close the connection in place of the answer to the transaction that queues the job."""
    with client, socket.create_connection(REDIS) as server:
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            (client if source is server else server).sendall(data)
            if b"RPUSH" in data and not is_cut.is_set():
                server.recv(1 << 16)
                is_cut.set()
                break


def accept():
    while True:
        threading.Thread(target=forward, args=listener.accept()[:1], daemon=True).start()


threading.Thread(target=accept, daemon=True).start()
Queue(connection=Redis(*listener.getsockname())).enqueue("builtins.print", "the job runs")
queue = Queue(connection=Redis(*REDIS))
print("queued:", queue.job_ids)
SimpleWorker([queue], connection=queue.connection).work(burst=True, logging_level="ERROR")
