"""kafka, one node. send counts offsets from 1, poll from 0, and poll answers for every key that it has."""

from tiny import reply, serve

logs = {}


def handle(m, b):
    if b["type"] == "send":
        logs.setdefault(b["key"], []).append(b["msg"])
        reply(m, offset=len(logs[b["key"]]))
    elif b["type"] == "poll":
        reply(m, msgs={k: [*enumerate(log)][b["offsets"].get(k, 0) :] for k, log in logs.items()})
    elif b["type"] == "commit_offsets":
        reply(m)
    else:
        reply(m, offsets={})


serve(handle)
