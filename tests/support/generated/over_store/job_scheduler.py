"""A scheduler over Redis whose jobs have names, in several designs: `job_scheduler.py NAME REDIS_IP DESIGN`.

The designs of CORRECT keep their promises, and each other one has a typical mistake. The name `record` prints the
jobs that Redis has accepted.
"""

import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress

NAME, ADDRESS, DESIGN = sys.argv[1:]
CORRECT = ("plain", "pool", "buffered", "drains", "shards", "retries", "chatty")
LEASE_S = 2
PERIOD_S = 0.25
ME = os.urandom(4).hex()
IS_MINE = "redis.call('get',KEYS[1])==ARGV[1]"
HOLD = f"""if {IS_MINE} or redis.call('exists',KEYS[1])==0 then
  redis.call('set',KEYS[1],ARGV[1],'px',{LEASE_S * 1000}) return 1 end return 0"""
FENCED_JOB = f"return {IS_MINE} and redis.call('rpush','jobs','{NAME}') or 0"
SHARDS = ("a", "b", "c") if DESIGN == "shards" else ("a",)

trusted_until_s = dict.fromkeys(SHARDS, 0.0)
unflushed = []
batch = []
stopping = threading.Event()


def ask(*words):
    """Send one command, and return its answer: a number, or a list of strings."""
    request = f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
    with socket.create_connection((ADDRESS, 6379), timeout=1) as link, link.makefile() as answer:
        link.sendall(request.encode())
        line = answer.readline()
        if line[:1] == "*":
            return [answer.readline().strip() for _ in range(2 * int(line[1:]))][1::2]
    if line[:1] != ":":
        raise OSError(line)
    return int(line[1:])


def lua(script, shard="a"):
    return ask("EVAL", script, 1, f"lease:{shard}", ME)


def say(line):
    if DESIGN == "buffered":
        unflushed.append(line)
    else:
        os.write(1, f"{line}\n".encode())


def leads(shard="a"):
    return time.monotonic() < trusted_until_s[shard]


def every(period_s, step):
    def repeat():
        while True:
            with suppress(OSError):
                step()
            time.sleep(period_s)

    threading.Thread(target=repeat, daemon=True).start()


def hold():
    """Take or renew each lease. A node that has a shard leaves the free ones to the others for a while."""
    trusted_s = 2.5 * LEASE_S if DESIGN == "trusts-too-long" else LEASE_S - 0.3
    for shard in () if stopping.is_set() else SHARDS:
        is_modest = any(map(leads, SHARDS)) and int(time.time()) % 3
        if leads(shard) or not is_modest:
            sent_s = time.monotonic()
            trusted_until_s[shard] = sent_s + trusted_s if lua(HOLD, shard) else 0.0


def fenced_job(shard="a"):
    if leads(shard) and (job := lua(FENCED_JOB, shard)):
        say(f"started job {job} of shard {shard}")


def jobs_at_once():
    def job():
        with suppress(OSError):
            fenced_job()

    for _ in range(4):
        threading.Thread(target=job, daemon=True).start()


def jobs_of_shards():
    for shard in SHARDS:
        fenced_job(shard)


def job_by_the_clock():
    if leads():
        say(f"started job {int(time.time() / PERIOD_S)} of shard a")


def unfenced_round():
    """The write is the fourth query of its round, and has no condition."""
    if lua(HOLD):
        ask("LLEN", "due")
        if lua(f"return {IS_MINE} and 1 or 0"):
            say(f"started job {ask('RPUSH', 'jobs', NAME)} of shard a")


def job_with_retry():
    """A job counts as done only in the next round, so a successor repeats the last one of a dead leader."""
    if leads() and (job := lua(f"return {IS_MINE} and (redis.call('get','done') or 0)+1 or 0")):
        say(f"started job {job} of shard a")
        time.sleep(2 * PERIOD_S)
        lua(f"return {IS_MINE} and redis.call('incr','done') or 0")


def job_of_batch():
    if batch:
        say(f"started job {batch.pop(0)} of shard a")
    if leads() and len(batch) < 16 and (last := lua(f"return {IS_MINE} and redis.call('incrby','n',16) or 0")):
        batch.extend(range(last - 16, last))


def flush():
    while unflushed:
        os.write(1, f"{unflushed.pop(0)}\n".encode())


def main():
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    if DESIGN != "no-fence":
        every(LEASE_S / 4, hold)
    if DESIGN == "buffered":
        every(0.2, flush)
    if DESIGN == "chatty":
        every(0.1, lambda: say(("DEBUG " + "x" * 43 + "\n") * 10_000))

    steps = {
        "pool": jobs_at_once,
        "shards": jobs_of_shards,
        "retries": job_with_retry,
        "drains": job_of_batch,
        "trusts-too-long": job_by_the_clock,
        "no-fence": unfenced_round,
    }
    every(PERIOD_S, steps.get(DESIGN, fenced_job))
    while not stopping.is_set():
        time.sleep(0.05)

    # Give up the lease at once, and then finish the jobs that this node owns.
    trusted_until_s["a"] = 0.0
    lua(f"return {IS_MINE} and redis.call('del',KEYS[1]) or 0")
    while batch:
        time.sleep(0.1)


if NAME == "record":
    print("\n".join(ask("LRANGE", "jobs", 0, -1)))
else:
    main()
