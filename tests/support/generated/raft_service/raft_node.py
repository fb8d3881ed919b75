"""Raft with pre-vote and snapshots. A leader keeps its role until it hears of a later term.

As in etcd, a change of members takes effect when it is applied.
"""

import asyncio
import random
import time
from contextlib import suppress

from raft_links import Links

HEARTBEAT_S = 0.2
ELECTION_TIMEOUT_S = 0.8
CALL_TIMEOUT_S = 1.0
BATCH_MAX = 200
BATCH_EVERY_S = 0.03


class Raft:
    """Feeds committed entries to `machine`, which has the methods `apply`, `dump`, `received` and `restore`."""

    def __init__(self, ip, peers, log, machine, tasks, snapshot_every, mistake):
        self.ip = ip
        self.first_peers = peers
        self.log = log
        self.machine = machine
        self.tasks = tasks
        self.snapshot_every = snapshot_every
        self.mistake = mistake
        self.links = Links(resolves_once=mistake == "resolves-once")
        self.leader = None
        self.heard_at_s = time.monotonic()
        self.applied = log.base
        self.announced = 0
        self.matched = {}
        self.has_news = {}

    @property
    def leads(self):
        return self.leader == self.ip

    @property
    def peers(self):
        return [*dict.fromkeys([*self.first_peers, *self.machine.state.added])]

    @property
    def others(self):
        return [peer for peer in self.peers if peer != self.ip]

    @property
    def members(self):
        return [peer for peer in self.peers if peer not in self.machine.state.removed]

    @property
    def quorum(self):
        counted = self.first_peers if self.mistake == "majority-of-first-start" else self.members
        return min(len(counted) // 2 + 1, len(self.members))

    @property
    def has_taken_over(self):
        """Whether this node leads, and has applied all entries of earlier terms."""
        return self.leads and self.log.has(self.applied, self.log.term)

    def propose(self, command):
        """Append a command, and return its index. It is never applied before this method returns."""
        assert self.leads
        self.log.replace_after(self.log.last, [command | {"term": self.log.term}])
        for event in self.has_news.values():
            event.set()
        return self.log.last

    async def hold_elections(self):
        while True:
            await asyncio.sleep(random.uniform(0.1, 0.5))
            if self.ip not in self.members:
                continue
            if self._trusts_leader() or not await self._poll("pre_vote", self.log.term + 1):
                continue
            if self._trusts_leader():
                continue

            self.leader = None
            self.log.set_term(self.log.term + 1, vote=self.ip)
            if await self._poll("vote", self.log.term):
                self._lead()

    async def pre_vote(self, term, candidate, log_end):
        is_eligible = term > self.log.term and self._is_up_to_date(log_end)
        return {"term": self.log.term, "ok": is_eligible and not self._trusts_leader()}

    async def vote(self, term, candidate, log_end):
        self._see_term(term)
        has_vote = term == self.log.term and self.log.vote in (None, candidate)
        agrees = has_vote and self._is_up_to_date(log_end)
        if agrees:
            self.log.set_term(term, vote=candidate)
            self.heard_at_s = time.monotonic()
        return {"term": self.log.term, "ok": agrees}

    async def append(self, term, leader, index, index_term, entries, committed):
        follows = self._follow(term, leader)
        if follows and index > self.log.last and self.mistake == "skips-missed-entries":
            blanks = [{"op": "take_over", "term": index_term}] * (index - self.log.last)
            self.log.replace_after(self.log.last, blanks)
        if not follows or not self.log.has(index, index_term):
            return {"term": self.log.term, "matched": self.applied}

        for offset, entry in enumerate(entries):
            if not self.log.has(index + offset + 1, entry["term"]):
                self.log.replace_after(index + offset, entries[offset:])
                break
        matched = index + len(entries)
        self._apply_up_to(min(committed, matched))
        return {"term": term, "matched": matched}

    async def install(self, term, leader, snapshot):
        if self._follow(term, leader) and snapshot["index"] > self.applied:
            snapshot = snapshot | {"state": self.machine.received(snapshot["state"])}
            self.log.install(snapshot)
            self.applied = snapshot["index"]
            self.machine.restore(snapshot["state"])
        return {"term": self.log.term, "matched": self.applied}

    def _is_up_to_date(self, log_end):
        return log_end >= self._log_end() or self.mistake == "votes-for-any-log"

    def _log_end(self):
        return [self.log.at(self.log.last)["term"], self.log.last]

    def _trusts_leader(self):
        if self.leader and self.mistake == "no-failover":
            return True
        return self.leads or time.monotonic() - self.heard_at_s < ELECTION_TIMEOUT_S

    def _see_term(self, term):
        if term > self.log.term:
            self.leader = None
            self.log.set_term(term, vote=None)

    def _follow(self, term, leader):
        self._see_term(term)
        if term < self.log.term:
            return False
        self.leader = leader
        self.heard_at_s = time.monotonic()
        return True

    async def _call(self, peer, message):
        answer = await self.links.call(peer, message, CALL_TIMEOUT_S)
        if answer:
            self._see_term(answer["term"])
        return answer

    async def _poll(self, kind, term):
        own_term = self.log.term
        message = [kind, term, self.ip, self._log_end()]
        calls = {self.tasks.create_task(self._call(peer, message)) for peer in self.others if peer in self.members}
        votes = 1
        while calls and votes < self.quorum:
            done, calls = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
            votes += sum(call.result()["ok"] for call in done if call.result())
        return votes >= self.quorum and self.log.term == own_term

    def _lead(self):
        print("leads in term", self.log.term, flush=True)
        self.leader = self.ip
        self.matched = {}
        self.has_news = {}
        self._replicate_to_new_peers()
        self.propose({"op": "take_over"})

    def _replicate_to_new_peers(self):
        for peer in self.others:
            if peer not in self.matched:
                self.matched[peer] = 0
                self.has_news[peer] = asyncio.Event()
                self.tasks.create_task(self._replicate(peer, self.log.term, self.log.last))

    async def _replicate(self, peer, term, index):
        has_news = self.has_news[peer]
        answer = {"matched": index}
        while self.leads and self.log.term == term:
            has_news.clear()
            if peer not in self.members:  # it may return with an empty disk
                self.matched[peer] = 0
                await asyncio.sleep(HEARTBEAT_S)
                continue

            # A silent peer gets only heartbeats, because encoding its backlog again and again is slow.
            index = answer["matched"] if answer else self.log.last
            answer = await self._call(peer, self._message_after(index))
            if answer is None and self.log.term == term and self._skips(peer):
                self.matched[peer] = self.log.last
                self._commit()
            if answer is None or self.log.term != term:
                await asyncio.sleep(HEARTBEAT_S)
                continue

            self.matched[peer] = answer["matched"]
            self._commit()
            if answer["matched"] == self.log.last:
                with suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_S):
                        await has_news.wait()
            await asyncio.sleep(BATCH_EVERY_S)

    def _skips(self, peer):
        """Return whether a mistaken leader takes a silent peer's consent for granted."""
        if self.mistake == "skips-new-members":
            return peer in self.machine.state.added
        if self.mistake != "skips-leaving-members":
            return False
        return any(entry["op"] == "remove" and entry["key"] == peer for entry in self.log.after(self.applied))

    def _commit(self):
        matched = self.matched | {self.ip: self.log.last}
        stored = sorted(matched[member] for member in self.members)[-self.quorum]
        if self.log.has(stored, self.log.term):
            self._apply_up_to(stored)
            self._replicate_to_new_peers()
            if self.mistake == "reads-before-catching-up":
                asyncio.get_running_loop().call_later(HEARTBEAT_S, self._announce, self.applied)
        if self.ip not in self.members:
            self.leader = None

    def _message_after(self, index):
        log = self.log
        if index < log.base:
            return ["install", log.term, self.ip, log.snapshot]
        committed = self.announced if self.mistake == "reads-before-catching-up" else self.applied
        return ["append", log.term, self.ip, index, log.at(index)["term"], log.after(index)[:BATCH_MAX], committed]

    def _announce(self, index):
        self.announced = index

    def _apply_up_to(self, index):
        while self.applied < index:
            self.applied += 1
            self.machine.apply(self.applied, self.log.at(self.applied))

        # A follower that is only a moment behind should not need a snapshot.
        is_awaited = self.leads and any(self.log.base <= matched < self.applied for matched in self.matched.values())
        entries_max = self.snapshot_every * (2 if is_awaited else 1)
        if self.applied - self.log.base >= entries_max and self.log.is_worth_compacting:
            term = self.log.at(self.applied)["term"]
            self.log.install({"index": self.applied, "term": term, "state": self.machine.dump()})
