"""lin-kv, one node. cas is not written yet."""

from tiny import reply, serve

data = {}


def handle(m, b):
    if b["type"] == "write":
        data[b["key"]] = b["value"]
        reply(m)
    elif b["type"] == "read" and b["key"] in data:
        reply(m, value=data[b["key"]])
    else:
        reply(m, type="error", code=20 if b["type"] == "read" else 10, text="no")


serve(handle)
