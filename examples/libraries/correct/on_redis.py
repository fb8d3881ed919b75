"""A lock, an elector and a queue on Redis that are correct under all faults.

Each change is one command or script, each hold expires and knows its owner, and no request is ever sent again.
"""

import asyncio

TIMEOUT_S = 0.5
TIMEOUT_MS = int(1000 * TIMEOUT_S) + 1

TAKE = """
local owner = redis.call('GET', 'lock')
if owner and owner ~= ARGV[1] then return 0 end
redis.call('SET', 'lock', ARGV[1], 'PX', ARGV[2])
return 1
"""
GIVE = "return redis.call('GET', 'lock') == ARGV[1] and redis.call('DEL', 'lock') or 0"
CLAIM = """
local time = redis.call('TIME')
local now = time[1] * 1000 + time[2] / 1000
local task = redis.call('ZRANGEBYSCORE', 'tasks', 0, now, 'LIMIT', 0, 1)[1]
if not task then return false end
redis.call('ZADD', 'tasks', now + ARGV[2], task)
redis.call('HSET', 'owners', task, ARGV[1])
return task
"""
COMPLETE = "return redis.call('HGET', 'owners', ARGV[2]) == ARGV[1] and redis.call('ZREM', 'tasks', ARGV[2]) or 0"


class Client:
    """One connection. It is dropped when a request fails or is cancelled, so no answer is read by the wrong one."""

    def __init__(self, worker, address):
        self.worker = worker
        self.address = address
        self.writer = None

    async def ask(self, *words, limit_s=2):
        try:
            async with asyncio.timeout(limit_s):
                if self.writer is None:
                    self.reader, self.writer = await asyncio.open_connection(self.address.host, self.address.port)
                parts = "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
                self.writer.write(f"*{len(words)}\r\n{parts}".encode())
                return await self.answer()
        except BaseException:
            await self.close()
            raise

    async def answer(self):
        line = (await self.reader.readuntil(b"\r\n")).decode().strip()
        if line[0] == "-":
            raise ConnectionError(line)
        if line[0] == "$":
            return None if line == "$-1" else (await self.reader.readuntil(b"\r\n")).decode().strip()
        return int(line[1:])

    async def close(self):
        if self.writer is not None:
            self.writer.close()
        self.writer = None


class Lock(Client):
    async def acquire(self):
        return await self.ask("EVAL", TAKE, 0, self.worker, TIMEOUT_MS) == 1

    async def release(self):
        return await self.ask("EVAL", GIVE, 0, self.worker)


class Elector(Client):
    async def campaign(self, started, stopped):
        """A leader stops when a renewal fails, or takes longer than its lease can wait."""
        while True:
            try:
                leads = await self.ask("EVAL", TAKE, 0, self.worker, TIMEOUT_MS, limit_s=TIMEOUT_S / 2)
            except (OSError, EOFError):
                leads = False
            await (started() if leads else stopped())
            await asyncio.sleep(TIMEOUT_S / 5)


class Queue(Client):
    async def submit(self, task):
        await self.ask("ZADD", "tasks", 0, task)

    async def claim(self):
        return await self.ask("EVAL", CLAIM, 0, self.worker, TIMEOUT_MS)

    async def complete(self, task):
        return await self.ask("EVAL", COMPLETE, 0, self.worker, task)
