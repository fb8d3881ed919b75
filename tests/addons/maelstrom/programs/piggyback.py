"""broadcast. Never retries: it sends its whole set once for each client request."""

from tiny import peers, reply, send, serve

seen = set()


def handle(m, b):
    if b["type"] == "share":
        seen.update(b["all"])
    elif b["type"] == "read":
        reply(m, messages=sorted(seen))
    else:
        seen.add(b["message"])
        for p in peers:
            send(p, {"type": "share", "all": sorted(seen)})
        reply(m)


serve(handle)
