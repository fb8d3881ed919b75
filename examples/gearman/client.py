"""A client program for Gearman's background jobs. `kingslayer docs client-programs` describes the protocol."""

import json
import socket
import struct
import sys

FUNCTION = "work"
CAN_DO = 1
JOB_CREATED = 8
GRAB_JOB = 9
NO_JOB = 10
JOB_ASSIGN = 11
WORK_COMPLETE = 13
ECHO_REQ = 16
SUBMIT_JOB_BG = 18
ERROR = 19


class Client:
    """One connection, which both submits and works."""

    def send(self, kind, *fields):
        """Send one packet."""
        body = "\0".join(fields).encode()
        self.socket.sendall(b"\0REQ" + struct.pack(">II", kind, len(body)) + body)

    def receive(self):
        """Return the type and the fields of the next packet."""
        kind, size = struct.unpack(">4xII", self.stream.read(12))
        return kind, self.stream.read(size).decode().split("\0")

    def open(self, request):
        """Connect, and register as a worker."""
        self.socket = socket.create_connection((request["ip"], 4730))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")
        self.send(CAN_DO, FUNCTION)
        return {"type": "ok"}

    def submit(self, request):
        """Add a job. The task's id is both its unique key and its payload."""
        self.send(SUBMIT_JOB_BG, FUNCTION, request["task"]["id"], request["task"]["id"])
        kind, fields = self.receive()
        return {"type": "ok"} if kind == JOB_CREATED else {"type": "info", "error": str(fields)}

    def claim(self, request):
        """Ask for a job."""
        self.send(GRAB_JOB)
        kind, fields = self.receive()
        if kind == JOB_ASSIGN:
            return {"type": "ok", "value": {"id": fields[0], "task": fields[2]}}
        return {"type": "no" if kind == NO_JOB else "info"}

    def complete(self, request):
        """Finish a job. Only an error has a reply, so an echo follows the request."""
        self.send(WORK_COMPLETE, request["claim"]["id"], "")
        self.send(ECHO_REQ, "done")
        kind, fields = self.receive()
        if kind != ERROR:
            return {"type": "ok"}
        self.receive()
        return {"type": "no" if fields[0] == "JOB_NOT_FOUND" else "info", "error": fields[0]}


client = Client()
for request in map(json.loads, sys.stdin):
    try:
        answer = getattr(client, request["f"])(request)
    except (OSError, struct.error) as error:
        answer = {"type": "info", "error": repr(error)}
    print(json.dumps(answer), flush=True)
