"""Replicas of a scheduler over Redis. The one with the lease fires all jobs. Usage: server.py IP REDIS BUG"""

import socket
import sys
import threading
import time
import uuid
from contextlib import suppress

from serving import serve

IP, REDIS, BUG = sys.argv[1:]

# A period lasts for 0.1 s, so even a leader that restarts and still has its lease must catch up on some periods.
TICK = """
local me, process, bug = ARGV[1], ARGV[2], ARGV[3]
local leader = redis.call('GET', 'leader')
if leader and leader ~= me then return '' end
redis.call('SET', 'leader', me, 'PX', 1500)

local time = redis.call('TIME')
local now = (time[1] - 1700000000) * 10 + math.floor(time[2] / 100000)
local last = tonumber(redis.call('GET', 'fired') or now)
local is_successor = redis.call('GETSET', 'process', process) ~= process
if is_successor and bug == 'successor-starts-now' then last = math.max(last, now - 1) end
for period = last + 1, now do
    for _, job in ipairs(redis.call('SMEMBERS', 'jobs')) do redis.call('APPEND', 'job:' .. job, period .. ' ') end
end
redis.call('SET', 'fired', math.max(last, now))
return ''
"""


def evaluate(script, *arguments):
    """Run a Lua script in Redis, and return the string that it returns."""
    words = ["EVAL", script, "0", *arguments]
    command = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    with socket.create_connection((REDIS, 6379), timeout=1) as connection, connection.makefile() as answer:
        connection.sendall(command.encode())
        header = answer.readline()
        text = answer.readline() if header.startswith("$") else ""
    if not text.endswith("\n"):
        raise OSError(f"no result from Redis: {header}")
    return text


def fire():
    process = uuid.uuid4().hex
    while True:
        with suppress(OSError):
            evaluate(TICK, IP, process, BUG)
        time.sleep(0.1)


def schedule(job):
    evaluate("redis.call('SADD', 'jobs', ARGV[1]) return ''", job)
    return {}


def firings(job):
    periods = evaluate("return redis.call('GET', 'job:' .. ARGV[1]) or ''", job)
    return {"periods": [int(period) for period in periods.split()]}


threading.Thread(target=fire, daemon=True).start()
serve(IP, schedule, firings)
