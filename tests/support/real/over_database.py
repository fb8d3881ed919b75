"""A queue or an elector over a database: `over_database.py IP DATABASE BEHAVIOUR`.

The queue's background job copies new tasks from an inbox in Redis, and deletes them there. `queue` is correct. With
`ignores-copy` it goes on after an error, with `no-timeout` it waits for ever, and with `half-started` it never begins
after an error of the start. `elector` is correct over PostgreSQL, and with `short-lived` each successor exits.
"""

import _thread
import contextlib
import json
import os
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

IP, DATABASE, BEHAVIOUR = sys.argv[1:]
CLAIM = """
local time = redis.call('time')
local now = time[1] + time[2] / 1e6
local name = redis.call('zrangebyscore', 'due', 0, now, 'limit', 0, 1)[1]
if name then
    redis.call('zadd', 'due', now + ARGV[2], name)
    redis.call('hset', 'tokens', name, ARGV[1])
end
return name
"""
DONE = "return redis.call('hget', 'tokens', ARGV[1]) == ARGV[2] and redis.call('zrem', 'due', ARGV[1])"
COPY = """
for name in ARGV[1]:gmatch('%S+') do
    if redis.call('sadd', 'known', name) == 1 then redis.call('zadd', 'due', redis.call('time')[1], name) end
end
"""
DROP = "for name in ARGV[1]:gmatch('%S+') do redis.call('lrem', 'inbox', 0, name) end"
SEAT = "UPDATE seat SET who = %(me)s, expiry = now() + '3 s' WHERE who = %(me)s OR expiry < now()"


class Queue:
    def __init__(self):
        import redis
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        timeout_s = None if BEHAVIOUR == "no-timeout" else 1
        self.redis = redis.Redis(
            DATABASE,
            decode_responses=True,
            socket_timeout=timeout_s,
            socket_keepalive=False,
            retry=Retry(NoBackoff(), 0),
        )
        self.redis.ping()
        try:
            self.redis.incr("starts:all")
        except redis.RedisError:
            if BEHAVIOUR != "half-started":
                raise
        else:
            threading.Thread(target=self._move, daemon=True).start()

    def _move(self):
        ignored = [Exception] if BEHAVIOUR == "ignores-copy" else []
        while True:
            time.sleep(0.3)
            with contextlib.suppress(Exception):
                names = " ".join(self.redis.lrange("inbox", 0, -1))
                with contextlib.suppress(*ignored):
                    self.redis.eval(COPY, 0, names)
                self.redis.eval(DROP, 0, names)

    def submit(self, name):
        return self.redis.rpush("inbox", name)

    def claim(self, ttl):
        token = uuid.uuid4().hex
        name = self.redis.eval(CLAIM, 0, token, ttl)
        return name and {"name": name, "token": token}

    def complete(self, name, token):
        return self.redis.eval(DONE, 0, name, token)


class Elector:
    def __init__(self):
        self._until_s = 0
        self._has_waited = False
        threading.Thread(target=self._campaign, daemon=True).start()

    def _campaign(self):
        import psycopg

        me = {"me": uuid.uuid4().hex}
        options = {"autocommit": True, "connect_timeout": 2, "tcp_user_timeout": 2000}
        while True:
            with (
                contextlib.suppress(psycopg.Error),
                psycopg.connect(host=DATABASE, user="postgres", **options) as session,
            ):
                while True:
                    asked_s = time.monotonic()
                    self._note(asked_s, has_won=session.execute(SEAT, me).rowcount)
                    time.sleep(0.2)
            self._until_s = 0
            time.sleep(0.2)

    def _note(self, asked_s, has_won):
        self._until_s = asked_s + 2.9 if has_won else 0
        self._has_waited |= not has_won
        if has_won and self._has_waited and BEHAVIOUR == "short-lived":
            threading.Timer(1.5, os._exit, [3]).start()

    def role(self):
        return {"role": "leader" if time.monotonic() < self._until_s else "follower"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])) or "{}")
        try:
            answer = getattr(service, self.path[1:])(**request)
            status = 200 if answer else 409
        except Exception as error:
            answer = str(error)
            status = 503

        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def process_request(self, request, client_address):
        # `Thread.start` would wait for ever if the new thread ran out of memory before its first line.
        _thread.start_new_thread(self.process_request_thread, (request, client_address))


service = Elector() if BEHAVIOUR in ("elector", "short-lived") else Queue()
Server((IP, 7000), Handler).serve_forever()
