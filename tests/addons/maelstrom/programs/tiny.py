"""The few lines that the small nodes share."""

import json
import sys
import threading

me, peers, _lock = None, [], threading.Lock()


def send(dest, body):
    with _lock:
        print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def reply(m, **body):
    send(m["src"], {"type": m["body"]["type"] + "_ok", "in_reply_to": m["body"]["msg_id"]} | body)


def serve(handle):
    global me
    for line in sys.stdin:
        m = json.loads(line)
        b = m["body"]
        if b["type"] == "init":
            me = b["node_id"]
            peers[:] = [n for n in b["node_ids"] if n != me]
            reply(m)
        elif b["type"] == "topology":
            reply(m)
        else:
            handle(m, b)
