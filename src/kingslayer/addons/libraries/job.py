"""The body of a job in a test of a job queue. It runs in the queue's workers, so it imports little.

A job in another language does the same: it connects to 127.0.0.1, at the port that is the last part of its name. It
sends one line with its name, a space and $KINGSLAYER_WORKER. A periodic job may add a space and the time in seconds for
which it was due. Then it sends back all that it receives, until the end.
"""

from __future__ import annotations

import os
import socket
from datetime import datetime

HOST = "127.0.0.1"
WORKER = "KINGSLAYER_WORKER"
"""The variable of the environment with the name of a worker."""


def run_job(job: str, due: float | datetime | None = None) -> None:
    """Tell kingslayer that a job begins, and return when kingslayer ends it. Call it in the job that `submit` queues.

    Args:
        job: the str that `submit` got.
        due: for a periodic job, the time for which the scheduler has planned this run. Never the present time.

    Raises:
        ValueError: `job` is something else.
        OSError: the run that submitted the job is over.
    """
    port, greeting = _greeting(job, due)
    with socket.create_connection((HOST, port)) as connection:
        connection.settimeout(None)
        connection.sendall(greeting)
        while question := connection.recv(64):
            connection.sendall(question)


async def run_job_async(job: str, due: float | datetime | None = None) -> None:
    """Do what `run_job` does, in an async job. If the job is cancelled, its run is cut short."""
    import asyncio  # a worker that forks for each job would load it each time

    port, greeting = _greeting(job, due)
    reader, writer = await asyncio.open_connection(HOST, port)
    try:
        writer.write(greeting)
        while question := await reader.read(64):
            writer.write(question)
    finally:
        writer.close()


def _greeting(job: str, due: float | datetime | None) -> tuple[int, bytes]:
    """Return the port of the harness, and the line with which a job begins."""
    port = job.rpartition("-")[2] if isinstance(job, str) else ""
    if not port.isdecimal():
        raise ValueError(
            f"run_job was called with {job!r}, which is not the name of a kingslayer job; "
            "pass the string that your `submit` function received"
        )
    time = "" if due is None else f" {due.timestamp() if isinstance(due, datetime) else float(due)}"
    return int(port), f"{job} {os.environ.get(WORKER, '')}{time}\n".encode()
