"""txn-rw-register, one node. No isolation: each transaction is a thread, and pauses between its steps."""

import random
import threading
import time

from tiny import reply, serve

data = {}


def run(m, b):
    for step in b["txn"]:
        time.sleep(random.random() / 200)
        if step[0] == "r":
            step[2] = data.get(step[1])
        else:
            data[step[1]] = step[2]
    reply(m, txn=b["txn"])


serve(lambda m, b: threading.Thread(target=run, args=(m, b)).start())
