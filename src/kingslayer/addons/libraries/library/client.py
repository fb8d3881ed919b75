"""The client of a slot: it turns operations into calls of the user's object, and says when a worker is gone."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

from kingslayer.addons.libraries.checkers.holders import GRANTS
from kingslayer.addons.libraries.checkers.workers import AGAIN, CANCELLED
from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.addons.libraries.library.instance import ANSWERS, CAMPAIGN, OVER, Instance
from kingslayer.addons.libraries.library.processes import LibraryProcess
from kingslayer.addons.libraries.library.slots import Slot
from kingslayer.addons.libraries.shared.served import Served
from kingslayer.addons.libraries.shared.traffic import WorkerTraffic
from kingslayer.addons.libraries.shared.traps import CallBreakpoint
from kingslayer.api.errors import ClientError, ContractError, Definite, Indefinite, NotSent, OpError
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import GONE, Call
from kingslayer.nemesis import Nemesis
from kingslayer.nemesis.sites import AWAIT, END, CallAim, is_handover
from kingslayer.nemesis.workers import Breakpoint, WorkerGroup
from kingslayer.options.config import Schedule

TURN_S: Final = 0.25
"""How long a request waits for another one that goes first."""

CALLS_AFTER_CANCEL: Final = 8
"""An instance gets up to this many more calls after a cancel, as in a real program: its state may be corrupt."""

RELEASES_MAX: Final = 3
"""A release is tried up to this many times, until its outcome is known."""


@dataclass(frozen=True, slots=True)
class Shared:
    """What the clients of a run have in common.

    Attributes:
        methods: those of the user's class that the run calls.
        timeout_s: after which a hold may expire; None if the run does not test that.
        keeps: says for each cancelled call that takes something whether its object stays in use, or is closed at once.
        traffic: notices workers that go round their links.
        watched: the methods in whose calls faults can come, so that their places are noted.
        kept: by slot, a client whose object stays in use.
        turn: is held by the request that goes first.
    """

    workers: WorkerGroup[Slot]
    server: Served | None
    board: ScriptBoard
    faults: Nemesis
    schedule: Schedule
    recorder: Recorder
    methods: Mapping[str, bool]
    timeout_s: float | None
    keeps: Iterator[bool]
    traffic: WorkerTraffic
    watched: Collection[str]
    kept: dict[str, FunctionClient] = field(default_factory=dict)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)


class FunctionClient:
    """The workers of one slot, until a call has an unknown outcome."""

    def __init__(self, shared: Shared, slot: Slot) -> None:
        self._shared = shared
        self._board = shared.board
        self._slot = slot
        self._unreported: str | None = None  # the task that the worker has claimed, until its next call
        self._worker: Instance | LibraryProcess | None = None
        self._calls_left: int | None = None
        self._keeps_object = False
        self._alive_ns = 0
        self._asked_ns = 0
        self._carried_bytes_at_open = 0
        self._releases = 0
        self._called: set[str] = set()
        self._last_term = ("", 0)
        self._link = shared.server.relays[slot.name] if shared.server else None
        self._unanswered: tuple[int, int] | None = None  # the last request's time, and `link.delivered` then

    async def open(self) -> None:
        """Start a new worker and create its instance of the user's class, unless the previous worker was kept."""
        if self._worker is not None:
            return
        slot = self._slot
        server = self._shared.server
        self._calls_left = None
        self._called = set()
        self._board.spared = None if self._board.spared == slot.name else self._board.spared

        worker = await slot.take()
        self._worker = worker
        self._name = self._board.new_name(slot.name)
        self._born_ns = self._shared.recorder.now_ns()
        self._alive_ns = self._born_ns
        self._usage_at_open = server.relays[slot.name].usage() if server else None
        self._undelivered_ns: list[int] = []
        self._broken_at_open = self._link.broken if self._link else 0
        self._unanswered = None

        if isinstance(worker, LibraryProcess):
            worker.on_end = partial(self._gone, self._born_ns)
        await worker.open(self._name, *filter(None, [slot.address]))
        self._board.present.add(slot.name)
        if server:
            self._carried_bytes_at_open = server.relays[slot.name].carried_bytes

    async def close(self, is_polite: bool = True) -> None:
        """End the worker, and kill its process if it has one. With `is_polite`, first call the user's `close`.

        A worker whose object stays in use is only put aside for the slot's next client.
        """
        if self._keeps_object:
            self._keeps_object = False
            self._shared.kept[self._slot.name] = self
            return
        worker = self._worker
        self._worker = None
        if worker is None:
            return
        try:
            with suppress(OpError):
                # A worker in this process is gone once none of its calls still runs. A worker process reports its own
                # end, through `on_end`.
                if is_polite and await worker.close() and isinstance(worker, Instance):
                    self._gone(self._born_ns, is_on_purpose=True)
        finally:
            self._slot.leave(worker)

    async def invoke(self, call: Call) -> str | dict[str, int] | None:
        """Do one call. Return the task for a claim, and the term for the question whether an elector leads."""
        if self._is_dead:
            try:
                if not self._slot.is_hit:
                    await self._replace()
            except Indefinite:
                # If the next fault has already killed the new worker, this call was still not sent.
                if not self._is_dead:
                    raise
            raise NotSent("not sent: the worker was dead")
        self._unreported = None

        # An object that was kept after an unknown outcome gets a limited number of further requests.
        if self._calls_left is not None and call.f in GRANTS:
            self._calls_left -= 1
            if self._calls_left < 0:
                await self._replace()
                raise NotSent("not sent: the worker was being replaced by a new one")

        match call.f:
            case "claim":
                return await self._claim()
            case "acquire":
                await self._acquire(f"acquire_{call.value['mode']}" if call.value else "acquire")
            case "release":
                await self._release(is_retry=call.value == AGAIN)
            case "lead" if CAMPAIGN in self._shared.methods:
                return {"term": await self._term()}
            case "lead":
                if (leader := await self._call("leader")) != self._name:
                    raise Definite("not the leader", leader)
                self._took_over(None)
            case "submit":
                self._shared.traffic.mark(call.key)
                await self._call("submit", call.key)
            case "die":
                # Only a process can be killed outright, and only a hold that expires is freed after that.
                needs_close = isinstance(self._worker, Instance) or not self._shared.timeout_s
                await self._replace(is_polite=needs_close)
            case _:
                await self._call(call.f, *filter(None, [call.key]))
                self._board.is_free |= self._board.holder == self._slot.name
        return None

    @property
    def _is_dead(self) -> bool:
        return self._worker is None or (isinstance(self._worker, LibraryProcess) and self._worker.has_ended)

    async def _replace(self, is_polite: bool = True) -> None:
        await self.close(is_polite)
        await self.open()

    async def _acquire(self, method: str) -> None:
        """Ask for the lock, and raise Definite if it is refused. At the first grant, look for a POSIX record lock."""
        try:
            if not await self._call(method):
                raise Definite("the lock is taken", None)
        except Definite:
            self._board.refusals += 1
            raise
        self._took_over(self._slot.name)
        if self._board.has_record_lock is None:
            self._board.has_record_lock = isinstance(self._worker, Instance) and _has_record_lock()

    async def _release(self, is_retry: bool) -> None:
        """Release the lock. If the outcome is unknown, keep the object for another try, and for nothing else."""
        self._releases = self._releases + 1 if is_retry else 1
        try:
            await self._call("release", is_retry=is_retry)
        except Definite:
            may_have_expired_in_fault = self._shared.timeout_s and self._shared.faults.has_begun
            if may_have_expired_in_fault and not is_retry:
                self._board.release_refused(self._slot.name)
            raise
        except ContractError:
            raise
        except Exception:
            if self._releases < RELEASES_MAX and not self._is_dead:
                self._keeps_object = True
                self._calls_left = 0
                self._board.unreleased.add(self._slot.name)
            raise
        self._board.is_free |= self._board.holder == self._slot.name

    def _took_over(self, traffic_mark: str | None) -> None:
        """If the holder has changed, note whether the grant came through the new holder's relay; see WorkerTraffic."""
        if self._board.holder != self._slot.name:
            self._shared.traffic.told(self._slot.name, traffic_mark)
            self._shared.traffic.mark(traffic_mark)

    async def _claim(self) -> str:
        """Claim a task and return it. Count a claim of unknown outcome if it may have reached the server."""
        try:
            task: str | None = await self._call("claim")
        except BaseException as error:
            had_no_effect = isinstance(error, Definite) or self._was_always_refused() or self._is_undelivered()
            self._board.doubts += not had_no_effect
            raise
        if task is None:
            raise Definite("no task", None)
        if task not in self._board.claims:
            raise ContractError(
                f"claim() returned the task {task!r}, which this run did not submit: start the test with an empty queue"
            )
        self._shared.traffic.told(self._slot.name, task)
        self._board.claimed(self._slot.name, task)
        self._unreported = task
        return task

    async def _term(self) -> int:
        """Return the term in which the elector leads, or raise Definite. Replace a worker whose campaign is over."""
        term: int = await self._call(CAMPAIGN)
        if term == OVER:
            await self._replace()
        if term <= 0:
            raise Definite("not the leader", None)
        # A deposed leader may repeat its old term without any traffic, so only a new term counts as a grant.
        is_new_term = self._last_term != (self._name, term)
        if is_new_term:
            self._took_over(None)
        self._last_term = (self._name, term)
        return term

    async def _call(self, method: str, *args: str, is_retry: bool = False) -> Any:
        """Call a method of the user's object, and remember a request that got no answer; see `_note_undelivered`."""
        faults = self._shared.faults
        sent_ns = self._shared.recorder.now_ns()
        next_fault_s = faults.next_s(self._shared.schedule)
        is_spared = is_retry or self._board.spared == self._slot.name
        is_request = method not in ("leader", CAMPAIGN)  # a library may answer these from its memory
        self._note_undelivered()
        self._unanswered = None
        request_mark = (sent_ns, self._link.delivered) if self._link and is_request else None
        try:
            armed_breakpoint = None if is_spared else self._shared.workers.breakpoint
            answer = await self._send(method, args, armed_breakpoint)
        except Indefinite as reason:
            # `_reached` has set the full number of calls if the object is to stay in use after this cancellation.
            self._keeps_object = self._calls_left == CALLS_AFTER_CANCEL and reason.error.startswith(CANCELLED)
            # The relay may not yet have read a request that was cut short, so its silence proves nothing.
            is_cut_short = self._is_dead or reason.error.startswith(CANCELLED)
            self._unanswered = None if is_cut_short else request_mark
            raise
        except ContractError as mistake:
            if faults.has_begun or is_retry:  # a library with a broken connection may raise anything
                raise ClientError(mistake.message) from mistake
            raise
        except (Exception, asyncio.CancelledError) as error:
            self._unanswered = None if isinstance(error, Definite) else request_mark
            raise

        self._alive_ns = sent_ns
        self._asked_ns = sent_ns if method in ANSWERS else self._asked_ns
        met_no_fault = not faults.active() and faults.next_s(self._shared.schedule) == next_fault_s
        if met_no_fault:  # a fault may keep a request from the relay
            self._require_link(method, answer)
        return answer

    def _require_link(self, method: str, answer: Any) -> None:
        """Raise ContractError if the worker got a grant without talking to the server through its relay."""
        if method == CAMPAIGN:
            is_grant = answer > 0
        elif method == "leader":
            is_grant = answer == self._name
        else:
            is_grant = answer
        if is_grant and (server := self._shared.server):
            # A task or a leadership may have come while the object was made. A lock comes only when it is asked for.
            server.require_used(self._slot.name, self._carried_bytes_at_open if method == "acquire" else 0)

    async def _send(self, method: str, args: tuple[str, ...], stop: Breakpoint | None) -> Any:
        """Call a method, and pause the call at the breakpoint `stop` if that applies to the call.

        An async request stops at an await, before anyone knows whether it will be granted. So it stops only if a grant
        is likely, and the other requests let it go first.
        """
        assert self._worker is not None
        if method not in self._shared.watched:
            return await self._worker.call(method, args, None)

        aim = self._aim(stop, method) if stop else CallAim()
        turn = self._shared.turn
        # `methods` says whether a method is async.
        stops_at_await = self._shared.methods[method] and (aim.request or aim.location.startswith(AWAIT))
        needs_likely_winner = stop and stop.needs_winner and not stop.is_rare
        must_go_first = needs_likely_winner and stops_at_await and method in ANSWERS
        if not must_go_first or is_handover(aim.location):
            return await self._watch(method, args, stop, aim)

        # An empty CallAim lets the call run without stopping.
        try:
            await asyncio.wait_for(turn.acquire(), TURN_S)
        except TimeoutError:
            return await self._watch(method, args, stop, CallAim())
        try:
            return await self._watch(
                method, args, stop, aim if self._board.may_get(self._slot.name, method) else CallAim()
            )
        finally:
            turn.release()

    def _aim(self, stop: Breakpoint, method: str) -> CallAim:
        """Return where a call should pause for the breakpoint `stop`. An empty CallAim means nowhere."""
        # Do not spend the fault on an object's first call if it wants a rare site, nor otherwise on a late call.
        is_wasted = method not in self._called if stop.is_rare else self._is_late(method)
        # Only an async method can be cancelled.
        if is_wasted or (stop.cancels and not self._shared.methods[method]):
            return CallAim()
        return stop.aim(method, "take" if method in ANSWERS else "give")

    async def _watch(self, method: str, args: tuple[str, ...], stop: Breakpoint | None, aim: CallAim) -> Any:
        """Call a method with a breakpoint, and note the sites that the call passes.

        The sites of an object's first call do not count. They mostly belong to a handshake, and would seem rare.
        """
        assert self._worker is not None
        trap = CallBreakpoint(aim, partial(self._reached, stop, method), set())
        has_succeeded = False
        try:
            answer = await self._worker.call(method, args, trap)
            # The methods in ANSWERS succeed if they get a grant. Any other method succeeds by returning.
            has_succeeded = answer == self._name if method == "leader" else bool(answer) or method not in ANSWERS
            return answer
        finally:
            locations = trap.passed if method in self._called else set()
            locations |= {END} if has_succeeded and method in ANSWERS else set()
            self._shared.workers.sites.passed(method, locations, has_succeeded)
            self._called.add(method)

    def _is_late(self, method: str) -> bool:
        """Return whether a call ends a hold that may have expired. A late call does too little to be worth a fault."""
        timeout_s = self._shared.timeout_s
        age_s = (self._shared.recorder.now_ns() - self._asked_ns) / 1e9
        return method not in (*ANSWERS, "submit") and timeout_s is not None and age_s > timeout_s

    async def _reached(self, stop: Breakpoint | None, method: str, location: str) -> bool:
        """Wait at a breakpoint, and return whether the call is to be cancelled."""
        is_cancelled = stop is not None and await stop.reached(self._slot.name, method, location) and stop.cancels
        if is_cancelled and method in ANSWERS and next(self._shared.keeps):
            self._calls_left = CALLS_AFTER_CANCEL
        return is_cancelled

    def _gone(self, born_ns: int, is_on_purpose: bool) -> None:
        """Record that the worker created at `born_ns` is gone. This client may already have a newer worker."""
        recorder = self._shared.recorder
        slot = self._slot.name
        life: dict[str, Any] = {"born_ns": born_ns, "alive_ns": recorder.now_ns() if is_on_purpose else self._alive_ns}
        if self._unreported is not None and born_ns == self._born_ns:
            self._board.abandoned(self._unreported)
            self._unreported = None
        if not is_on_purpose:
            recorder.exception("run", slot, ClientError("the worker's process exited unexpectedly"))
        unheard = {"is_unheard": True} if born_ns == self._born_ns and self._was_always_refused() else {}
        self._note_undelivered()
        if born_ns == self._born_ns and self._undelivered_ns:
            life["undelivered_ns"] = self._undelivered_ns
        recorder.record(f"{GONE}:{slot}", "info", GONE, slot, None, life | unheard)

    def _note_undelivered(self) -> None:
        """Note the last request if it never reached the server.

        The library might resend the request until the next call or the object's end, so this is known only then.
        """
        if self._unanswered and self._is_undelivered():
            sent_ns = self._unanswered[0]
            self._undelivered_ns.append(sent_ns)

    def _is_undelivered(self) -> bool:
        """Return whether this object's connection broke, and no byte of its last request has reached the server."""
        link = self._link
        request_mark = self._unanswered  # (time, `link.delivered`) when the request was sent
        return bool(
            link and request_mark and link.broken > self._broken_at_open and link.is_silent_since(request_mark[1])
        )

    def _was_always_refused(self) -> bool:
        """Return whether the server has refused every connection of this object."""
        server = self._shared.server
        before = self._usage_at_open
        return bool(server and before and server.relays[self._slot.name].usage().was_only_refused(before))


def _has_record_lock() -> bool:
    """Return whether this process has a POSIX record lock for writing."""
    with suppress(OSError):
        return bool(re.search(rf"POSIX +ADVISORY +WRITE +{os.getpid()} ", Path("/proc/locks").read_text()))
    return False
