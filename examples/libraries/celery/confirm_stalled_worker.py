"""Celery on Redis: each acknowledgement that fails takes a prefetch slot for good, until the worker takes no task.

Run it beside an empty Redis: python confirm_stalled_worker.py PORT
"""

import os
import select
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis
from celery import Celery

PORT = int(os.environ.get("CONFIRM_PORT") or sys.argv[1])
db = redis.Redis("127.0.0.1", PORT)
app = Celery(broker=f"redis://127.0.0.1:{PORT}")
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
is_cut = threading.Event()


@app.task(name="note")
def note(name):
    db.rpush("ran", name)


def forward(client):
    """Pass everything on, but close the connection in place of the answer to the first acknowledgement."""
    with client, socket.create_connection(("127.0.0.1", PORT)) as server:
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            (client if source is server else server).sendall(data)
            if b"HDEL" in data and not is_cut.is_set():
                is_cut.set()
                break


def accept(listener):
    while True:
        threading.Thread(target=forward, args=listener.accept()[:1], daemon=True).start()


if __name__ == "__main__":
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=accept, args=[listener], daemon=True).start()
    command = [sys.executable, "-m", "celery", "-A", Path(__file__).stem, "worker", "--pool", "prefork", "-c", "1"]
    environment = os.environ | {"CONFIRM_PORT": str(listener.getsockname()[1])}
    with subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, stdout=subprocess.DEVNULL) as worker:
        note.delay("first")
        is_cut.wait()
        note.delay("second")
        time.sleep(60)
        print("ran:", db.lrange("ran", 0, -1), "queued:", db.llen("celery"), "ping:", app.control.ping(timeout=5))
        worker.terminate()
