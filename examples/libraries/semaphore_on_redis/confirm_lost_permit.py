"""Shows without kingslayer that redis-semaphore loses a permit. The argument is the port of an empty Redis server."""

import os
import signal
import sys
import time

from redis import Redis
from redis_semaphore import NotAvailable, Semaphore


class Dying(Redis):
    """Its process is killed after it has popped a permit, just before it records that."""

    def hset(self, *args):
        os.kill(os.getpid(), signal.SIGKILL)


def semaphore(client):
    return Semaphore(client(port=int(sys.argv[1])), count=3, blocking=False, stale_client_timeout=2)


if not os.fork():
    semaphore(Dying).acquire()
os.wait()
time.sleep(5)
survivor = semaphore(Redis)
permits = 0
try:
    while survivor.acquire() is not None:
        permits += 1
except NotAvailable:
    print(f"5 s after the kill, {permits} of 3 permits are left")
