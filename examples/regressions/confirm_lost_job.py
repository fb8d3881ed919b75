"""Gearman over SQLite loses its last acknowledged job in a power failure. It needs root, and nothing of kingslayer.

python confirm_lost_job.py GEARMAND
"""

import socket
import sqlite3
import struct
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from loop_disk import cut_power, mount_new

PORT = 24730
JOB_CREATED = 8
SUBMIT_JOB_BG = 18
JOBS = ["job1", "job2", "job3"]

with ExitStack() as stack:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    image = folder / "disk"
    home = folder / "data"
    mount_new(stack, image, home)

    options = ["-L", "127.0.0.1", "-p", str(PORT), "-l", "none", "-q", "libsqlite3", "--libsqlite3-db", home / "q.db"]
    server = subprocess.Popen([sys.argv[1], *options])
    try:
        time.sleep(2)
        with socket.create_connection(("127.0.0.1", PORT)) as connection:
            for job in JOBS:
                body = f"work\0{job}\0payload".encode()
                connection.sendall(b"\0REQ" + struct.pack(">II", SUBMIT_JOB_BG, len(body)) + body)
                assert connection.recv(1000)[7] == JOB_CREATED
    finally:
        server.kill()
        server.wait()

    cut_power(image, home)
    print("acknowledged:", *JOBS)
    print("files after the power failure:", *sorted(path.name for path in home.glob("q.db*")))
    with closing(sqlite3.connect(home / "q.db")) as database:
        print("stored:", *(key for (key,) in database.execute("SELECT unique_key FROM gearman_queue")))
