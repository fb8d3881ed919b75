"""One stateless replica of a lock service over Redis: `server.py OWN_IP REDIS_IP BUG`. README.md has the bugs."""

import _thread
import json
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

IP, DATABASE, BUG = sys.argv[1:]
IF_OWNER = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))"

# redis-py resends a command after a lost answer, unless it is told not to.
database = redis.Redis(
    DATABASE, decode_responses=True, socket_timeout=0.5, socket_connect_timeout=0.5, retry=Retry(NoBackoff(), 0)
)


def acquire(key, ttl_ms):
    """Take a lock if it is free, and return the secret of its owner."""
    owner = uuid.uuid4().hex
    try:
        if BUG == "setnx-then-expire":
            is_taken = database.setnx(key, owner) and database.pexpire(key, ttl_ms)
        elif BUG == "replica-clock":
            is_taken = database.set(key, owner, nx=True, pxat=int(time.time() * 1000) + ttl_ms)
        else:
            is_taken = database.set(key, owner, nx=True, px=ttl_ms)
    except redis.RedisError:
        if BUG != "fails-open":
            raise
        is_taken = True
    return is_taken and {"owner": owner}


def extend(key, owner, ttl_ms):
    """Renew a lock that this owner still has."""
    return database.eval(IF_OWNER, 1, key, owner, "PEXPIRE", ttl_ms)


def release(key, owner):
    """Free a lock that this owner still has."""
    if BUG == "release-without-owner":
        return database.delete(key)
    if BUG == "get-then-del":
        return database.get(key) == owner and database.delete(key)
    return database.eval(IF_OWNER, 1, key, owner, "DEL")


OPERATIONS = {function.__name__: function for function in (acquire, extend, release)}


class Handler(BaseHTTPRequestHandler):
    """POST /NAME calls that operation with the fields of the body. 409 says no, and 503 that nobody knows."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        """Answer one request."""
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            answer = OPERATIONS[self.path[1:]](**request)
            status = 200 if answer else 409
        except redis.RedisError as error:
            status = 503
            answer = str(error)
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        """Log no request."""


class Server(ThreadingTCPServer):
    """Gives each connection a thread."""

    allow_reuse_address = True
    request_queue_size = 128

    def process_request(self, *connection):
        """Start the thread without waiting for it: if memory is short, `Thread.start` can wait for ever."""
        _thread.start_new_thread(self.process_request_thread, connection)


Server((IP, 7000), Handler).serve_forever()
