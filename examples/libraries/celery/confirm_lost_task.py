"""Celery on Redis loses a task despite acks_late, if its worker dies between BRPOP and the write to `unacked`.

Run it beside an empty Redis: python confirm_lost_task.py PORT
"""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import redis
from celery import Celery

PORT = int(os.environ.get("CONFIRM_PORT") or sys.argv[1])
db = redis.Redis("127.0.0.1", PORT)
app = Celery(broker=f"redis://127.0.0.1:{PORT}")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
app.conf.broker_transport_options = {"visibility_timeout": 2}


@app.task(name="note")
def note(name):
    db.rpush("ran", name)


def start_worker():
    command = [sys.executable, "-m", "celery", "-A", Path(__file__).stem, "worker", "--pool", "solo"]
    environment = os.environ | {"CONFIRM_PORT": str(PORT)}
    return subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, stdout=subprocess.DEVNULL)


def wait_for(name):
    note.delay(name)
    while name.encode() not in db.lrange("ran", 0, -1):
        time.sleep(0.05)


if __name__ == "__main__":
    worker = start_worker()
    wait_for("before")
    time.sleep(0.2)
    worker.send_signal(signal.SIGSTOP)  # it waits in BRPOP, like a machine that has just lost its power
    note.delay("victim")
    worker.kill()
    worker.wait()

    worker = start_worker()
    wait_for("after")
    time.sleep(20)
    worker.kill()
    print("ran:", db.lrange("ran", 0, -1), "queued:", db.llen("celery"), "unacked:", db.hlen("unacked"))
