"""broadcast, one node. A slip: read_ok has "message" for "messages"."""

from tiny import reply, serve

seen = []


def handle(m, b):
    if b["type"] == "read":
        reply(m, message=seen)
    else:
        seen.append(b["message"])
        reply(m)


serve(handle)
