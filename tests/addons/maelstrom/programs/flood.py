"""Any workload. Sends itself large messages, and never reads them."""

from tiny import send, serve


def handle(m, b):
    while True:
        send(m["dest"], {"type": "gossip", "data": "x" * 100_000})


serve(handle)
