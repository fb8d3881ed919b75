"""Serves holds, tasks and registers over Raft, with mistakes that tests/support/generated/replicated.py lists.

In the correct service, every request goes through the log, and so does every expiry. Only the leader runs timers.
A new leader gives each hold its full time to live.
"""

import asyncio
import itertools
import json
import os
import time

from raft_state import State

REFUSED = (409, {})
UNKNOWN = (503, {})
COMMIT_TIMEOUT_S = 10
REAP_EVERY_S = 0.1
DEFAULT_TTL_MS = 1000
CHUNK_BYTES = 1 << 20


def response(result):
    return REFUSED if result is None else (200, result)


def first_chunk(snapshot):
    """Return a snapshot without the rows that end after its first CHUNK_BYTES."""
    tables = json.loads(snapshot)
    size_bytes = 0
    for table in tables.values():
        for key, row in [*table.items()]:
            size_bytes += len(json.dumps([key, row]))
            if size_bytes > CHUNK_BYTES:
                del table[key]
    return json.dumps(tables)


class Service:
    def __init__(self, mistake, make_raft):
        self.is_asynchronous = mistake.startswith("asynchronous")
        self.mistake = mistake.removeprefix("asynchronous+")
        self.mistakes = self.mistake.split("+")
        self.state = State()
        self.uncommitted = State()  # the leader's state after its whole log, for asynchronous replication
        self.deadlines_s = {}
        self.waiting = {}
        self.tokens = itertools.count(1)
        self.untimed = set()  # the versions of the holds that a mistaken leader forgets to time
        self.failed = set()
        self.accepted = set()  # the tasks that were submitted while this node led
        self.skipped = []  # the tasks that a mistaken leader does not offer
        self.raft = make_raft(machine=self, mistake=mistake)
        self.has_restarted = bool(self.raft.log.last)
        if self.raft.log.base:
            self.restore(self.raft.log.snapshot["state"])

    async def execute(self, request):
        """Return the HTTP status and the body that answer a request."""
        if self.reads_as_outsider(request):
            return response(self.state.registers.get(request["key"]))
        if not self.raft.leads:
            return 421, {"leader": self.raft.leader}

        command = request | {"id": os.urandom(8).hex(), "time_s": time.time()}
        if command["op"] == "claim" and self.skipped:
            command["skipped"] = self.skipped
        if answer := self._answer_without_quorum(command):
            return answer

        if self.is_asynchronous:
            return response(self._propose(command)) if self.raft.has_taken_over else (421, {"leader": None})

        done = asyncio.get_running_loop().create_future()
        self.waiting[self.raft.propose(command)] = (self.raft.log.term, done)
        await asyncio.wait([done], timeout=COMMIT_TIMEOUT_S)
        return done.result() if done.done() else UNKNOWN

    def reads_as_outsider(self, request):
        is_removed = self.raft.ip not in self.raft.members
        return self.mistake == "removed-node-reads" and is_removed and request["op"] == "get"

    async def reap(self):
        while True:
            await asyncio.sleep(REAP_EVERY_S)
            if not self.raft.has_taken_over:
                continue
            now_s = time.monotonic()
            for key in [key for key, deadline_s in self.deadlines_s.items() if deadline_s <= now_s]:
                del self.deadlines_s[key]
                if hold := self.state.holds.get(key):
                    self._propose({"op": "expire", "key": key, "version": hold["version"]})

    def apply(self, index, entry):
        result = self.state.execute(index, entry)
        is_grant = result and entry["op"] in ("take", "lease", "claim")
        is_renewal = result and entry["op"] == "renew"

        if entry["op"] == "take_over" and self.mistake == "claims-not-replicated":
            self.state.holds.clear()
        if is_grant and self.mistake == "renewals-not-replicated":
            self._start_timer(result)

        if result and entry["op"] == "release":
            self.failed.add(entry["key"])

        if self.raft.has_taken_over:
            if entry["op"] == "submit":
                self.accepted.add(entry["id"])
            if entry["op"] == "take_over":
                self._inherit_timers()
                self._inherit_tasks()
                self.uncommitted = State(**json.loads(self.dump()))
            if is_grant or is_renewal:
                self._start_timer(result)
            if is_grant and "tokens-from-memory" in self.mistakes:
                result = result | {"token": next(self.tokens)}

        if index in self.waiting:
            term, done = self.waiting.pop(index)
            if term == entry["term"]:
                done.set_result(response(result))
            else:
                done.set_result(response({}) if self.mistake == "answer-by-index" else UNKNOWN)

    def dump(self):
        return json.dumps(vars(self.state))

    def received(self, snapshot):
        """Return what a follower keeps of the leader's snapshot."""
        return first_chunk(snapshot) if self.mistake == "receives-one-chunk" else snapshot

    def restore(self, snapshot):
        self.state = State(**json.loads(snapshot))
        if self.mistake == "no-timers-from-snapshot" and self.has_restarted:
            self.untimed = {hold["version"] for hold in self.state.holds.values()}
        for key, hold in [*self.state.holds.items()]:
            if self.mistake == "snapshot-without-ttl":
                hold["ttl_ms"] = DEFAULT_TTL_MS
            if self.mistake == "snapshot-without-claimed":
                del self.state.holds[key]
                del self.state.tasks[key]

    def _propose(self, command):
        """Return the result that a command will have if this leader commits it."""
        return self.uncommitted.execute(self.raft.propose(command), command)

    def _start_timer(self, hold, age_s=0.0):
        self.deadlines_s[hold["key"]] = time.monotonic() + hold["ttl_ms"] / 1000 - age_s

    def _inherit_timers(self):
        if {"timers-of-former-term", "renewals-not-replicated"}.isdisjoint(self.mistakes):
            self.deadlines_s.clear()
        if self.mistake == "no-timers-at-takeover":
            return
        if self.mistake == "no-timers-after-restart" and self.has_restarted:
            return

        for key, hold in self.state.holds.items():
            if self.mistake == "time-of-day":
                self._start_timer(hold, age_s=time.time() - hold["time_s"])
            elif key not in self.deadlines_s and hold["version"] not in self.untimed:
                self._start_timer(hold)

    def _inherit_tasks(self):
        forgotten = {"skips-retries": self.failed, "skips-tasks-of-former-term": self.accepted}.get(self.mistake, ())
        self.skipped = [task for task in self.state.tasks if task in forgotten and task not in self.state.holds]

    def _is_settled(self, key):
        """Return whether no entry that still waits in the log is about this key."""
        pending = self.raft.log.after(self.raft.applied)
        return self.raft.has_taken_over and all(entry.get("key") != key for entry in pending)

    def _answer_without_quorum(self, command):
        """Return the answer of a mistaken shortcut, if one applies. Each is safe while the leader stays the same."""
        key = command.get("key")
        match self.mistake, command["op"]:
            case "grant-before-commit", "take" if self._is_settled(key) and key not in self.state.holds:
                return response({"owner": command["id"], "token": self.raft.propose(command)})
            case "ack-before-commit", "complete" if self._is_settled(key) and self.state.owned(command):
                self.raft.propose(command)
                return response({})
            case "stale-leader-read", "holder" if self.raft.has_taken_over:
                return response(self.state.holds.get(key))
            case "stale-leader-read", "get" if self.raft.has_taken_over:
                return response(self.state.registers.get(key))
            case "reads-before-catching-up", "get" if not self.raft.has_taken_over:
                return response(self.state.registers.get(key))
            case "refuses-before-catching-up", "renew" if not self.state.owned(command):
                return REFUSED
            case "cut-off-leader-renews", "renew" if self.raft.has_taken_over and key in self.deadlines_s:
                hold = self.state.owned(command)
                if hold and command.get("ttl_ms") in (None, hold["ttl_ms"]):
                    self._start_timer(hold)
                    return response(hold)
        return None
