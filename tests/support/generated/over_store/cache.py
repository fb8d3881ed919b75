"""A leader with a lease in Redis, which caches the registers that it keeps there: `cache.py IP REDIS_IP MISTAKE`.

Each query checks the lease. The correct leader ends its term at any error, and begins each term with an empty cache.
"""

import json
import os
import socket
import sys
import threading
import time

from web import serve

IP, REDIS, MISTAKE = sys.argv[1:]
LEASE_MS = 2000
IGNORE_ERRORS = ("confirms-failed-writes", "failed-load-is-empty", "caches-before-write")
FENCED = "if redis.call('get', 'lease') ~= ARGV[1] then return {err='deposed'} end return redis.call(unpack(ARGV, 2))"


def ask(*words):
    with socket.create_connection((REDIS, 6379), timeout=0.5) as link, link.makefile("rb") as file:
        link.sendall(" ".join(json.dumps(str(word)) for word in words).encode() + b"\r\n")
        line = file.readline()
        if line[:1] in (b"", b"-"):
            raise OSError(line)
        if line == b"$-1\r\n":
            return None
        return (file.readline() if line.startswith(b"$") else line).decode().strip()


class Node:
    def __init__(self):
        self.mutex = threading.Lock()
        self.token = None
        self.cache = {}
        self.has_all_keys = False

    def campaign(self):
        while True:
            with self.mutex:
                try:
                    self._renew_or_take()
                except OSError as error:
                    self._give_up(error)
            time.sleep(0.25)

    def answer(self, path, key=None, value=None):
        if path == "status":
            return 200, {"role": "leader" if self.token else "follower"}
        with self.mutex:
            if not self.token:
                return 421, {}
            try:
                return self._read(key) if path == "get" else self._write(key, value)
            except OSError as error:
                self._give_up(error)
                return 503, {}

    def _renew_or_take(self):
        if self.token:
            self._fenced("pexpire", "lease", LEASE_MS)
            return
        token = os.urandom(8).hex()
        if ask("set", "lease", token, "nx", "px", LEASE_MS):
            self.token = token
            if MISTAKE != "cache-of-former-term":
                self.cache.clear()
            self.has_all_keys = self._is_store_empty()

    def _is_store_empty(self):
        try:
            return not self._fenced("getset", "is in use", "yes")
        except OSError:
            if MISTAKE != "failed-load-is-empty":
                raise
            return True

    def _give_up(self, error):
        if MISTAKE not in IGNORE_ERRORS or "deposed" in str(error):
            self.token = None

    def _read(self, key):
        if key in self.cache or self.has_all_keys:
            self._fenced("exists", "lease")
            self.cache.setdefault(key, None)
        else:
            self.cache[key] = json.loads(self._fenced("get", f"register {key}") or "null")
        return (404, {}) if self.cache[key] is None else (200, {"value": self.cache[key]})

    def _write(self, key, value):
        if MISTAKE == "caches-before-write":
            self.cache[key] = value
        try:
            self._fenced("set", f"register {key}", json.dumps(value))
        except ConnectionError:
            if MISTAKE != "confirms-failed-writes":
                raise
        self.cache[key] = value
        return 200, {}

    def _fenced(self, *words):
        return ask("eval", FENCED, 0, self.token, *words)


node = Node()
threading.Thread(target=node.campaign, daemon=True).start()
serve(IP, node.answer)
