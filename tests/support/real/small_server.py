"""Locks and tasks in memory, over HTTP on port 7000 and as lines of JSON on port 7001: `small_server.py IP`."""

import itertools
import json
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from socketserver import StreamRequestHandler, ThreadingTCPServer

sessions, locks, tasks, numbers, mutex = {}, {}, {}, itertools.count(1), threading.Lock()


def lives(session):
    return sessions.get(session, 0) > time.monotonic()


def renew(session, ttl_s):
    sessions[session] = time.monotonic() + float(ttl_s)
    return {"id": int(session)}


def state(task):
    return "done" if tasks[task] == "done" else "running" if lives(tasks[task]) else "queued"


def execute(*words):
    match words:
        case "session", ttl_s:
            return renew(str(next(numbers)), ttl_s)
        case "renew", session, ttl_s if lives(session):
            return renew(session, ttl_s)
        case "lock", key, session if lives(session) and not lives(locks.get(key)):
            locks[key] = session
            return {"id": session}
        case ["submit"]:
            tasks[task := str(next(numbers))] = None
            return {"id": int(task)}
        case ["claim"]:
            for task in (task for task in tasks if state(task) == "queued"):
                tasks[task] = str(execute("session", 1)["id"])
                return {"id": int(task), "token": tasks[task]}
        case "complete", task, token if tasks[task] == token:
            tasks[task] = "done"
            return {}
        case "status", task if task in tasks:
            return {"state": state(task)}
    return None


class Http(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_POST(self):
        with mutex:
            body = json.dumps(answer := execute(*self.path.split("/")[1:])).encode()
        self.send_response(409 if answer is None else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


class Lines(StreamRequestHandler):
    """It speaks the protocol of client programs, and frees the locks of a connection that closes."""

    def handle(self):
        self.own = []
        for request in map(json.loads, self.rfile):
            with mutex:
                answer = self.answer(**request)
            self.wfile.write(json.dumps({"type": "ok", "value": answer} if answer else {"type": "no"}).encode() + b"\n")

    def answer(self, f, key=None, ttl_s=0, grant=None, **_):
        if f == "acquire":
            self.own.append(str(execute("session", ttl_s)["id"]))
            return execute("lock", key, self.own[-1])
        return f == "open" or bool(execute("renew", grant["id"], 0))

    def finish(self):
        with mutex:
            sessions.update(dict.fromkeys(self.own, 0))


class Server(ThreadingTCPServer):
    request_queue_size = 99

    def handle_error(self, *args):
        pass


if __name__ == "__main__":
    threading.Thread(target=Server((sys.argv[1], 7001), Lines).serve_forever).start()
    Server((sys.argv[1], 7000), Http).serve_forever()
