"""A scheduler that leads while it holds an advisory lock of PostgreSQL: `lock_leader.py HOST checks|trusts`.

With `trusts`, it never notices that its session has ended.
"""

import socket
import struct
import sys
import time

HOST, BEHAVIOUR = sys.argv[1:]


def exchange(file, kind, body):
    file.write(kind + struct.pack(">I", len(body) + 4) + body)
    file.flush()
    value = None
    while (kind := file.read(1)) not in (b"", b"E"):
        body = file.read(int.from_bytes(file.read(4), "big") - 4)
        value = body[6:] if kind == b"D" else value
        if kind == b"Z":
            return value
    raise OSError(kind)


def campaign(file):
    exchange(file, b"", b"\0\3\0\0user\0postgres\0\0")
    while exchange(file, b"Q", b"select pg_try_advisory_lock(1)\0") != b"t":
        time.sleep(0.2)
    while True:
        if BEHAVIOUR == "checks":
            exchange(file, b"Q", b"select 1\0")
        print("working", flush=True)
        time.sleep(0.2)


while True:
    try:
        with socket.create_connection((HOST, 5432), 1) as connection, connection.makefile("rwb") as session:
            campaign(session)
    except OSError as error:
        print("no session:", error, flush=True)
        time.sleep(0.2)
