"""Shows without kingslayer that a waiter of walrus never gets an expired lock. The argument is the port of Redis."""

import sys
import threading
import uuid

from walrus import Database

WAIT_S = 5

database = Database(port=int(sys.argv[1]))
for ttl_ms in (1000, 500):
    name = uuid.uuid4().hex
    database.lock(name, ttl_ms).acquire()

    waiter = threading.Thread(target=database.lock(name, ttl_ms).acquire, daemon=True)
    waiter.start()
    waiter.join(WAIT_S)
    print(f"{ttl_ms} ms:", f"still waits after {WAIT_S} s" if waiter.is_alive() else "got the lock")
