"""A job queue that keeps each of the three promises under all faults, and a broken twin for each.

    python job_queue.py serve PORT FOLDER MODE
    python job_queue.py work HOST:PORT FOLDER MODE

The server keeps the jobs in a file. A worker takes a job for LEASE_S, and runs it in a child with a process group of
its own. Modes:

    leases       at least once and never at the same time: a job stays until it is done, and its child holds a file lock
    unguarded    the same without that lock, so a job that outlasts its lease runs twice at once
    forgets      at most once: the server forgets a job before it hands it out. So it loses jobs, and leases repeat them
    amnesic      as leases, but the server starts empty after a kill
    drains       the same, but after SIGTERM a worker finishes its job, so that a graceful stop loses none
"""

import fcntl
import os
import signal
import socket
import socketserver
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from kingslayer import run_job

LEASE_S = 0.4


def ask(address, request, timeout_s=1):
    """Send one request on a new connection, and return the answer. Raises OSError if the outcome is unknown."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), timeout=timeout_s) as connection, connection.makefile() as lines:
        connection.sendall(f"{request}\n".encode())
        if not (answer := lines.readline()).endswith("\n"):
            raise ConnectionError("the answer is cut off")
    return answer.strip()


def submit(job, address):
    """Queue a job."""
    ask(address, f"add {job}", timeout_s=30)


def serve(port, folder, mode):
    """Answer `add JOB`, `take` and `done JOB`."""
    journal, lock, due = (folder / "journal").open("a+", buffering=1), threading.Lock(), {}

    def apply(verb, job):
        if verb == "add":
            due[job] = 0
        else:
            due.pop(job, None)

    def change(verb, job):
        journal.write(f"{verb} {job}\n")
        apply(verb, job)

    def take():
        job = next((job for job, time_s in due.items() if time_s <= time.monotonic()), "")
        if job and mode in ("forgets", "drains"):
            change("done", job)
        elif job:
            due[job] = time.monotonic() + LEASE_S
        return job

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with suppress(OSError):
                if (line := self.rfile.readline().decode()).endswith("\n"):
                    with lock:
                        answer = take() if line == "take\n" else change(*line.split()) or "ok"
                    self.wfile.write(f"{answer}\n".encode())

    journal.seek(0)
    for line in journal.readlines() if mode != "amnesic" else ():
        apply(*line.split())
    due.update(dict.fromkeys(due, time.monotonic() + LEASE_S))  # each may have been leased before a kill
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("127.0.0.1", int(port)), Handler).serve_forever()


def work(address, folder, mode):
    """Take jobs and run them, for ever."""
    stops = []
    if mode == "drains":
        signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
    while not stops:
        with suppress(OSError):
            if job := ask(address, "take"):
                if succeeds(job, folder, mode):
                    ask(address, f"done {job}")
                continue
        time.sleep(0.05)


def succeeds(job, folder, mode):
    """Run a job in a child, and return whether it reached its end."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    code = 1
    try:
        os.setpgrp()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if mode == "leases":
            fcntl.flock(os.open(folder / job, os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
        run_job(job)
        code = 0
    finally:
        os._exit(code)


if __name__ == "__main__":
    {"serve": serve, "work": work}[sys.argv[1]](sys.argv[2], Path(sys.argv[3]), sys.argv[4])
