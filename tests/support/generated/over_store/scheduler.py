"""A scheduler with a lease in Redis, and the typical mistakes of such programs: `scheduler.py REDIS_IP MISTAKE`."""

import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress

ADDRESS, MISTAKES = sys.argv[1:]
MISTAKE, _, CHATTER = MISTAKES.partition("+")
NAME = socket.gethostname()
ME = os.urandom(4).hex()
LEASE_MS = 2000
ERRORS_MAX = 3
IS_MINE = "redis.call('get','lock')==ARGV[1]"
RENEW = f"return {IS_MINE} and redis.call('pexpire','lock',{LEASE_MS}) or 0"
FENCED_JOB = f"return {IS_MINE} and redis.call('append','jobs','{NAME},') or 0"
RESIGN = f"return {IS_MINE} and redis.call('del','lock') or 0"


def ask(command):
    with socket.create_connection((ADDRESS, 6379), timeout=0.5) as link:
        link.sendall(f"{command}\r\n".encode())
        answer = link.recv(1 << 16).decode()
    if answer[:1] in ("-", ""):
        raise OSError(answer)
    return answer.strip()


def if_mine(script):
    return ask(f'EVAL "{script}" 0 {ME}') != ":0"


def campaign():
    """Return whether this node has got the lease."""
    for _ in range(ERRORS_MAX):
        try:
            return ask(f"SET lock {ME} NX PX {LEASE_MS}") == "+OK"
        except OSError:
            if MISTAKE == "error-is-grant":
                return True
            time.sleep(0.25)
    while MISTAKE == "gives-up":  # the thread that campaigns has ended, and the process lives on
        signal.pause()
    return False


def do_job():
    """Renew the lease and do one job. Return False if another node has the lease."""
    if MISTAKE == "blind-renewal":
        ask(f"PEXPIRE lock {LEASE_MS}")
    elif not if_mine(RENEW) and MISTAKE != "error-is-grant":
        return False
    if MISTAKE in ("no-fencing", "blind-renewal", "error-is-grant"):
        return bool(ask(f"APPEND jobs {NAME},"))
    return if_mine(FENCED_JOB)


def lead():
    while True:
        try:
            if not do_job():
                return
            print("working", flush=True)
        except OSError:
            if MISTAKE == "gives-up":
                return
            if MISTAKE == "never-steps-down":
                print("working", flush=True)
        time.sleep(0.25)


def resign(*_):
    if_mine(RESIGN)
    for _ in range(40 if MISTAKE == "resigns-early" else 0):
        print("working", flush=True)
        time.sleep(0.25)
    sys.exit()


def other_business():
    while True:
        for command in ("LLEN", "SCARD", "ZCARD", "HLEN", "EXISTS", "TTL"):
            with suppress(OSError):
                ask(f"{command} queue")
        time.sleep(0.05)


if MISTAKE == "record":  # print the node of each accepted job
    print(ask("GET jobs").replace(",", "\n"))
    sys.exit()
if CHATTER:
    threading.Thread(target=other_business, daemon=True).start()
signal.signal(signal.SIGTERM, resign)
if MISTAKE in ("catches-up", "never-catches-up") and not campaign():
    # A standby must first see the leader at work for a while. That is no mistake.
    for _ in range(16 if MISTAKE == "catches-up" else 10**6):
        print("not caught up", flush=True)
        jobs = ask("STRLEN jobs")
        while ask("STRLEN jobs") == jobs:
            time.sleep(0.5)
elif MISTAKE in ("catches-up", "never-catches-up"):
    lead()
while True:
    if campaign():
        lead()
        if MISTAKE == "exits":  # this is no mistake
            sys.exit("lost the lease")
        if MISTAKE == "steps-down-wrongly":
            None.clear()
    time.sleep(0.25)
