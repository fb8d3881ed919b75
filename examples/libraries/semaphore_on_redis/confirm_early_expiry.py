"""redis-semaphore takes a healthy holder for stale. Run: python confirm_early_expiry.py PORT_OF_REDIS"""

import sys
import time
import uuid

from redis import Redis
from redis_semaphore import NotAvailable, Semaphore

client, name = Redis(port=int(sys.argv[1])), uuid.uuid4().hex
holder, other = (Semaphore(client, 1, name, stale_client_timeout=1, blocking=False) for _ in range(2))

time.sleep(1.5 - client.time()[1] / 1e6)  # until the middle of a second
began = time.monotonic()
holder.acquire()
while True:
    try:
        other.acquire()
    except NotAvailable:
        time.sleep(0.005)
    else:
        break
print(f"the only permit, which lasts for 1 s, had a second holder after {time.monotonic() - began:.2f} s")
