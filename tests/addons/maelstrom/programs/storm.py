"""broadcast. Passes every message on to all peers, also one that it has seen before."""

from tiny import peers, reply, send, serve

seen = set()


def handle(m, b):
    if b["type"] == "read":
        reply(m, messages=sorted(seen))
        return
    seen.add(b["message"])
    for p in peers:
        send(p, {"type": "broadcast", "message": b["message"]})
    if "msg_id" in b:
        reply(m)


serve(handle)
