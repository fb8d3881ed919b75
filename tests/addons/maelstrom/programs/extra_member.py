"""broadcast, one node. Answers with the body of the request, so that broadcast_ok still has "message"."""

from tiny import reply, serve

seen = []


def handle(m, b):
    if b["type"] == "read":
        reply(m, messages=seen)
    else:
        seen.append(b["message"])
        reply(m, message=b["message"])


serve(handle)
