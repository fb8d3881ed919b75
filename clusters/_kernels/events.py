"""The order of all events in a simulation: which call comes next, which process may make it, and when data arrive.

backends/simulated/ builds its event loop, its processes and its connections on these classes. The types are declared in
events.pxd.
"""

from __future__ import annotations

from asyncio import CancelledError, Future
from collections import deque
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from heapq import heappop, heappush
from typing import Any

OWNER: ContextVar[Any] = ContextVar("simulated process", default=None)
"""The Gate of the process whose code runs now; None outside of all simulated processes."""

ROUNDS = 100
"""`Agenda.work` returns after so many rounds, so that the event loop can look for signals."""

BUFFER_BYTES_MAX = 1 << 16
"""A writer is asked to pause when more than this has not arrived yet."""


class DueCall:
    """A call that is due at the time `at_s`, or at once if that is None. It is its own handle, as asyncio needs one."""

    def __init__(self, callback: Callable[..., Any], args: Any, context: Context, at_s: Any) -> None:
        self.callback = callback
        self.args = args
        self.context = context
        self.at_s = at_s
        self.is_cancelled = False
        self.shift_s = 0.0

    def make(self) -> Any:
        """Make the call, in its context."""
        if not self.args:  # the compiled form is much faster without a star
            return self.context.run(self.callback)
        if len(self.args) == 1:
            return self.context.run(self.callback, self.args[0])
        return self.context.run(self.callback, *self.args)

    def cancel(self) -> None:
        self.is_cancelled = True

    def cancelled(self) -> bool:
        return self.is_cancelled

    def when(self) -> Any:
        return self.at_s + self.shift_s


class Agenda:
    """Calls in virtual time, which passes only while no call is due. Calls for the same time come in their order.

    Args:
        step_s: delays end at multiples of this.
        draw: returns a random number from 0 to 1.

    Attributes:
        now_s: the true time.
        shift_s: the running process's monotonic clock minus the true time. `time` and `call_at` use that clock.
    """

    def __init__(self, step_s: float, draw: Callable[[], float]) -> None:
        self.now_s = 1000.0
        self._step_s = step_s
        self._draw = draw
        self.shift_s = 0.0
        self.calls: deque[DueCall] = deque()
        self._timers: dict[float, list[DueCall]] = {}
        self._times: list[float] = []  # those of the timers, as a heap
        self.nobody = Context()
        self._is_awake = False
        self._must_stop = False

    def wake(self) -> None:
        """Let somebody call `work` soon."""
        raise NotImplementedError

    def failed(self, call: DueCall, error: BaseException) -> None:
        """Take the error of a call that belongs to no process."""
        raise NotImplementedError

    def time(self) -> float:
        return self.now_s + self.shift_s

    def time_ns(self) -> int:
        return round(self.now_s * 1e9)

    def get_debug(self) -> bool:
        return False  # asyncio's checks need its own handles

    def create_future(self) -> Future[Any]:
        return Future(loop=self)  # type: ignore[arg-type]

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:
        return self.add(DueCall(callback, args, copy_context() if context is None else context, None))

    def call_at(self, when: Any, callback: Any, *args: Any, context: Any = None) -> Any:
        context = copy_context() if context is None else context
        return self._add_timer(DueCall(callback, args, context, when - self.shift_s))

    def call_later(self, delay: Any, callback: Any, *args: Any, context: Any = None) -> Any:
        context = copy_context() if context is None else context
        return self._add_timer(DueCall(callback, args, context, self.now_s + delay))

    def _add_timer(self, call: DueCall) -> DueCall:
        call.shift_s = self.shift_s  # its `when` is on the clock of its owner
        return self.add(call)

    def inside(self, when: float, callback: Callable[..., Any], *args: Any) -> None:
        """Call something in the process that runs now, at a true time."""
        self.add(DueCall(callback, args, copy_context(), when))

    def outside(self, when: float, callback: Callable[..., Any], *args: Any) -> None:
        """Call something that belongs to no process, at a true time."""
        self.add(DueCall(callback, args, self.nobody, when))

    def in_process(self, process: Gate | None, callback: Callable[..., Any], *args: Any) -> None:
        """Call something in a process, in the next round. None is the harness."""
        self.add(DueCall(callback, args, self.nobody if process is None else process.context, None))

    def soon_after(self, time_s: float, steps: float = 2) -> float:
        """Return a random multiple of the time step, from 1 to about `steps` steps after `time_s`."""
        drawn: float = self._draw()
        # The fourth power makes the first step the likeliest.
        return (int(time_s / self._step_s + 0.5) + 1 + int(drawn * drawn * drawn * drawn * steps)) * self._step_s

    def work(self) -> None:
        """Make the calls of up to ROUNDS rounds."""
        try:
            for _ in range(ROUNDS):
                if self._must_stop or not (self.calls or self._timers):
                    break
                self._take_timers()
                self._round()
        finally:
            self._must_stop = False
            self._is_awake = bool(self.calls or self._timers)
            if self._is_awake:
                self.wake()

    def end_work(self) -> None:
        """Let `work` return after this round."""
        self._must_stop = True

    def add(self, call: DueCall) -> DueCall:
        """Put a call into its place, and return it."""
        if call.at_s is None:
            self.calls.append(call)
        elif (others := self._timers.get(call.at_s)) is not None:
            others.append(call)
        else:
            self._timers[call.at_s] = [call]
            heappush(self._times, call.at_s)
        if not self._is_awake:
            self._is_awake = True
            self.wake()
        return call

    def _take_timers(self) -> Any:
        """Add the timers that are due to the next round. If it would be empty, let time pass."""
        call: DueCall
        while self._times and (not self.calls or self._times[0] <= self.now_s):
            when = heappop(self._times)
            for call in self._timers.pop(when):
                if not call.is_cancelled:
                    self.calls.append(call)
            if self.calls and when > self.now_s:
                self.now_s = float(when)

    def _round(self) -> Any:
        """Make the calls that are queued now. Calls that they add wait for the next round."""
        for _ in range(len(self.calls)):
            call: DueCall = self.calls.popleft()
            if call.is_cancelled:
                continue
            gate: Gate | None = call.context.get(OWNER)
            if gate is not None:
                gate.run(call)
                continue
            try:
                call.make()
            except (Exception, CancelledError) as error:
                self.failed(call, error)


class Gate:
    """Makes the calls of one process: now, after its pause, or never.

    Attributes:
        context: in which its code runs.
        is_alive: if not, its timers are dropped. Its tasks may still end, but nobody notices.
        is_watched: `watch` makes its calls.
    """

    def __init__(self, agenda: Agenda) -> None:
        self.context = Context()
        self.context.run(OWNER.set, self)
        self.is_alive = True
        self.is_watched = False
        self._agenda = agenda
        self._stops = 0
        self._waiting: list[DueCall] = []

    def watch(self, call: DueCall) -> None:
        """Make a call, and look for mistakes of the program."""
        raise NotImplementedError

    def failed(self, error: BaseException) -> None:
        """Take the error of a call."""
        raise NotImplementedError

    def stop(self) -> None:
        """Make no more calls. Each `stop` needs its own `resume`."""
        self._stops += 1

    def resume(self) -> None:
        """Go on. The calls that have waited come before all others, so that data stay in order."""
        self._stops -= 1
        self._agenda.calls.extendleft(reversed(self._waiting))
        self._waiting = []

    def run(self, call: DueCall) -> Any:
        """Make a call that is due, or keep it while the process is paused. Drop the timers of a dead process."""
        if self._stops and self.is_alive:
            self._waiting.append(call)
        elif self.is_alive or call.at_s is None:
            try:
                self.watch(call) if self.is_watched else call.make()
            except (Exception, CancelledError, SystemExit) as error:
                self.failed(error)


def call_guard(forbidden: frozenset[Any], refuse: Callable[[Any], None]) -> Callable[[Any, str, Any], None]:
    """Return a function for `sys.setprofile` that calls `refuse` before any of these C functions runs.

    Python calls it twice for each call in a user's program, which is why it is compiled.
    """

    def guard(frame: Any, event: str, function: Any) -> None:
        if event == "c_call" and function in forbidden:
            refuse(function)

    return guard


class Pipe:
    """One direction of a connection. What is sent arrives in order and once, and waits while the link is cut.

    Args:
        agenda: of the simulation.
        link: see backends/simulated/packets.py.
        when_open: takes a function, and calls it some time after the link was opened again.
        gate: of the process that reads; None for the harness.

    Attributes:
        writer, reader: its ends, see backends/simulated/tcp.py. They handle all that is rare.
        sent, arrived: numbers of bytes.
        is_closed: the writer is closing, and can write nothing more.
        is_refused: the reader is closing, and answers data with a reset.
        is_timed: the writer wants to know of the next write, to look later whether it has arrived.
        is_full: the writer's protocol was asked to pause, and not yet to resume.
        protocol: of the reader, to which data go straight; None while the reader must handle them itself.
    """

    def __init__(self, agenda: Agenda, link: Any, when_open: Callable[[Any], None], gate: Gate | None) -> None:
        self._agenda = agenda
        self._link = link
        self._when_open = when_open
        self._context = agenda.nobody if gate is None else gate.context
        self.writer: Any = None
        self.reader: Any = None
        self.protocol: Any = None
        self.sent = 0
        self.arrived = 0
        self.is_closed = False
        self.is_refused = False
        self.is_timed = False
        self.is_full = False
        self._latest_s = 0.0
        self._held: deque[Any] = deque()

    @property
    def is_cut(self) -> bool:
        return bool(self._link.is_cut)

    def is_closing(self) -> bool:
        return self.is_closed

    def write(self, data: Any) -> None:
        """Send bytes."""
        if self.is_closed or not data:
            return
        self.sent += len(data)
        self.send(bytes(data), len(data))
        if self.is_timed:
            self.writer.check_later()
        if not self.is_full and self.sent - self.arrived > BUFFER_BYTES_MAX:
            self.is_full = True
            self.writer.pause_writer()

    def send(self, what: Any, size: Any = 0) -> Any:
        """Send `what`: either `size` bytes of data, or a function that the other end calls when it arrives."""
        agenda: Agenda = self._agenda
        at_s: float = self._link.tcp_arrival_s(agenda.now_s, size) if self._link.effects else agenda.now_s
        # Nothing may overtake what was sent before.
        self._latest_s = max(self._latest_s, agenda.soon_after(at_s))
        agenda.add(DueCall(self._arrive, (what,), agenda.nobody, self._latest_s))

    def _arrive(self, what: Any) -> None:
        """Deliver data or a function. Hold it back if the link is cut, or if earlier items are still held."""
        if self._held:
            self._held.append(what)
        elif self._link.is_cut:
            self._held.append(what)
            self._when_open(self._send_again)
        else:
            self._take(what)

    def _send_again(self) -> None:
        while self._held and not self._link.is_cut:
            self._take(self._held.popleft())
        if self._held:
            self._when_open(self._send_again)

    def _take(self, what: Any) -> Any:
        """Schedule the delivery of data, or the call of a function, for the next round.

        The results of threads come in the next round too, so a program handles both in one round.
        """
        if type(what) is not bytes:
            self._agenda.add(DueCall(what, (), self._agenda.nobody, None))
            return
        self.arrived += len(what)
        if self.is_full:
            self.writer.resume_writer()
        if self.is_refused:
            self.reader.send_reset()
        else:
            self._agenda.add(DueCall(self._read, (what,), self._context, None))

    def _read(self, data: bytes) -> None:
        if self.protocol is None:
            self.reader.read(data)
            return
        try:
            self.protocol.data_received(data)
        except Exception as error:
            self.reader.fail(error)
            raise
