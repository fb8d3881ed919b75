#!/usr/bin/env python3
"""A node for each of Maelstrom's workloads: maelstrom_node.py WORKLOAD [wrong]

Sets and counters spread by gossip. Everything else is one value in the service lin-kv. With `wrong`, nodes never repeat
their gossip, and each of them keeps that value for itself.
"""

import asyncio
import copy
import itertools
import json
import sys

WORKLOAD = sys.argv[1]
IS_WRONG = "wrong" in sys.argv[2:]


class Node:
    def __init__(self):
        self.name = ""
        self.others = []
        self.numbers = itertools.count(1)
        self.replies = {}
        self.added = {}  # elements or deltas, each under a unique id
        self.tasks = set()

    async def serve(self):
        lines = asyncio.StreamReader(limit=1 << 26)
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        async for line in lines:
            message = json.loads(line)
            if "in_reply_to" in message["body"]:
                if reply := self.replies.pop(message["body"]["in_reply_to"], None):  # or it was asked before a kill
                    reply.set_result(message["body"])
            else:
                self.spawn(self.reply(message["src"], message["body"]))

    def spawn(self, work):
        self.tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self.tasks.remove)

    def send(self, dest, body):
        print(json.dumps({"src": self.name, "dest": dest, "body": body}), flush=True)

    def ask(self, dest, body):
        self.send(dest, body | {"msg_id": (number := next(self.numbers))})
        return self.replies.setdefault(number, asyncio.Future())

    async def reply(self, src, request):
        self.send(src, {"type": f"{request['type']}_ok", "in_reply_to": request["msg_id"]} | await self.answer(request))

    async def answer(self, request):
        match request:
            case {"type": "init", "node_id": name, "node_ids": names}:
                self.name = name
                self.others = [peer for peer in names if peer != name]
            case {"type": "topology"}:
                pass
            case {"echo": text}:
                return {"echo": text.upper() if IS_WRONG else text}
            case {"type": "generate"}:
                return {"id": next(self.numbers) if IS_WRONG else (await self.ask("lin-tso", {"type": "ts"}))["ts"]}
            case {"message": value} | {"element": value} | {"delta": value}:
                news = {f"{self.name}_{next(self.numbers)}": value}
                self.added |= news
                for other in self.others:
                    self.spawn(self.gossip(other, news))
            case {"news": news}:
                self.added |= news
            case {"type": "read"} if WORKLOAD != "lin-kv":
                combine = sum if WORKLOAD.endswith("counter") else list
                return {"messages" if WORKLOAD == "broadcast" else "value": combine(self.added.values())}
            case _:
                return await self.atomically(request)
        return {}

    async def gossip(self, other, news):
        while True:
            done, _ = await asyncio.wait([self.ask(other, {"type": "gossip", "news": news})], timeout=0.2)
            if done or IS_WRONG:
                return

    async def atomically(self, request):
        key = self.name if IS_WRONG else "root"
        while True:
            old = (await self.ask("lin-kv", {"type": "read", "key": key})).get("value", {})
            answer = apply(new := copy.deepcopy(old), request)
            cas = {"type": "cas", "key": key, "from": old, "to": new, "create_if_not_exists": True}
            if new == old or (await self.ask("lin-kv", cas))["type"] == "cas_ok":
                return answer


def apply(data, request):
    """Change the data as a request says, and return the answer."""
    key = str(request.get("key"))
    match request:
        case {"type": "read" | "cas"} if key not in data:
            return {"type": "error", "code": 20}
        case {"type": "read"}:
            return {"value": data[key]}
        case {"from": old} if old != data[key]:
            return {"type": "error", "code": 22}
        case {"value": new} | {"to": new}:
            data[key] = new
        case {"txn": parts}:
            return {"txn": [[f, name, apply_part(data, f, str(name), value)] for f, name, value in parts]}
        case {"type": "send", "msg": message}:
            data.setdefault(key, []).append(message)
            return {"offset": len(data[key]) - 1}
        case {"type": "poll", "offsets": starts}:
            return {"msgs": {name: [*enumerate(data.get(name, []))][start:] for name, start in starts.items()}}
        case {"type": "commit_offsets", "offsets": offsets}:
            data.setdefault("committed", {}).update(offsets)
        case {"keys": names}:
            return {"offsets": {name: offset for name, offset in data.get("committed", {}).items() if name in names}}
    return {}


def apply_part(data, f, key, value):
    if f == "r":
        return data.get(key)
    data[key] = value if f == "w" else [*data.get(key, []), value]
    return value


asyncio.run(Node().serve())
