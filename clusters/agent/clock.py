"""The clocks that the node's server sees: skewed in steps, measured in the server itself, and restored."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from kingslayer.clusters.agent import ptrace
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.vdso import CLOCKS, Skew, SkewedProcess, VdsoImage

LOOK_S = 0.05  # how often we look for new processes of the server, which still see the right time
STEP_S_MIN = 0.001


class Clock(Part):
    """See kingslayer.api.parts.Clock."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.image: VdsoImage | None = None  # made at the first use: most nodes never need it
        self.steps: list[tuple[float, int, float]] = []
        self.clocks: tuple[str, ...] = ()
        self.skews: dict[str, Skew] = {}
        self.step = 0
        self.next_step_s = 0.0
        self.next_look_s = 0.0
        self.trouble = ""  # the first error since the skew began

    def do_skew(self, steps: Sequence[Sequence[float]], clocks: list[str]) -> None:
        """Skew the named clocks by a repeating series of steps. Each step is (seconds, offset in ns, drift rate)."""
        if not steps or not clocks or not set(clocks) <= set(CLOCKS):
            raise AgentRefusal(
                f"a clock skew needs at least one step, and its clocks must be among {', '.join(CLOCKS)}"
            )
        if any(seconds < STEP_S_MIN or not -0.99 <= rate <= 100 for seconds, _, rate in steps):
            raise AgentRefusal(
                f"each step of a clock skew must last at least {STEP_S_MIN:g} s, with a drift from -0.99 to 100"
            )
        self.image = self.image or VdsoImage.own()
        self.steps = [(seconds, int(offset), rate) for seconds, offset, rate in steps]
        self.clocks = tuple(clocks)
        self.trouble = ""
        self._begin_step(0, time.monotonic())
        self.apply()

    def do_restore(self) -> None:
        """Restore the clocks. Raise AgentRefusal if the skew could not be applied at some time during the fault."""
        # Errors are ignored in a user's container (`foreign`). Its skew has a single offset, so an error can affect
        # only a new process, such as one that `docker pause` has frozen.
        if (trouble := self.restore()) and not self.machine.foreign:
            raise AgentRefusal(f"the clock skew was not in effect for the whole fault: {trouble}")

    def do_read(self) -> list[dict[str, Any]]:
        """Measure the clocks in each process of the server: the offset, its error bound, and the intended offset."""
        image = self.image or VdsoImage.own()
        self.image = image
        targets = self._targets(image)

        def look(target: SkewedProcess) -> dict[str, Any]:
            readings = {}
            for name, (seen_ns, before, after) in target.clocks().items():
                skew = self.skews.get(name, Skew())
                midpoint = (before + after) // 2
                drift = max(abs(skew.at(when) - skew.at(midpoint)) for when in (before, after))
                error_ns = after - midpoint + drift
                readings[name] = {"offset_ns": seen_ns - midpoint, "error_ns": error_ns, "wanted_ns": skew.at(midpoint)}
            return {"pid": target.pid, "intact": target.intact(), "readings": readings}

        measurements: list[dict[str, Any]] = self._tracing(lambda: for_each(targets, look)) if targets else []
        return measurements

    def restore(self) -> str:
        """Restore the clocks of every process; return what went wrong since the skew began, or nothing."""
        self.steps = []
        image = self.image
        if image is not None:
            targets = those(self._targets(image), lambda target: not target.intact())
            if targets:
                # First set the skews to zero, and then remove the patches.
                for_each(those(targets, SkewedProcess.patched), lambda target: target.update(Skew(), Skew()))
                self._tracing(lambda: for_each(targets, SkewedProcess.restore))
        trouble = self.trouble
        self.trouble = ""
        return trouble

    def apply(self) -> None:
        """Give every process of the server the skew of the current step."""
        assert self.image is not None
        targets = self._targets(self.image)
        if fresh := those(targets, lambda target: not target.patched()):
            self._tracing(lambda: for_each(fresh, SkewedProcess.patch))
        realtime, monotonic = (self.skews.get(name, Skew()) for name in CLOCKS)
        for_each(targets, lambda target: target.update(realtime, monotonic))
        self.next_look_s = time.monotonic() + LOOK_S

    def tick(self) -> float | None:
        """Begin the next step if it is due, and skew new processes of the server."""
        if not self.steps:
            return None
        now = time.monotonic()
        if now >= min(self.next_step_s, self.next_look_s):
            if now >= self.next_step_s:
                self._begin_step((self.step + 1) % len(self.steps), self.next_step_s)
            self.server_started()  # applies the current step to every process
        return max(0.001, min(self.next_step_s, self.next_look_s) - time.monotonic())

    def server_started(self) -> None:
        """Apply the skew, if there is one. No request waits for an answer, so an error is kept for `restore`."""
        if self.steps:
            try:
                self.apply()
            except (AgentRefusal, OSError) as error:
                self.trouble = self.trouble or str(error)
                self.next_look_s = time.monotonic() + LOOK_S

    def heal(self) -> None:
        # A server that the agent did not start may still have the skew of an earlier agent that was killed.
        if self.machine.foreign:
            self.image = self.image or VdsoImage.own()
        self.restore()

    def condition(self) -> dict[str, list[str]]:
        skewed = those(self._targets(self.image), lambda target: not target.intact()) if self.image else []
        return {"clocks": [f"{len(skewed)} processes that see a skewed time"] if skewed else []}

    def _tracing(self, function: Callable[[], Any]) -> Any:
        """Run a function that uses ptrace in a child process, while the agent itself does not trace the server."""
        with self.machine.untraced():
            return ptrace.in_child(function)

    def _targets(self, image: VdsoImage) -> list[SkewedProcess]:
        """Return the server's processes. If no skew is active, also forget the last skews."""
        if not self.steps:
            self.skews = {}
        targets = []
        for pid in self.machine.family():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                targets.append(SkewedProcess(image, pid))
        return targets

    def _begin_step(self, step: int, now_s: float) -> None:
        seconds, offset_ns, rate = self.steps[step]
        self.step = step
        self.next_step_s = now_s + seconds
        fixed_point_rate = round(rate * 2**32)
        self.skews = {
            name: Skew(offset_ns, fixed_point_rate, time.clock_gettime_ns(CLOCKS[name])) for name in self.clocks
        }


def for_each(targets: Iterable[SkewedProcess], action: Callable[[SkewedProcess], Any]) -> list[Any]:
    """Return the results of an action for the processes that have not ended."""
    results = []
    for target in targets:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            results.append(action(target))
    return results


def those(targets: Iterable[SkewedProcess], which: Callable[[SkewedProcess], bool]) -> list[SkewedProcess]:
    """Return the processes that have not ended and for which `which` returns True."""
    return [target for target, chosen in for_each(targets, lambda target: (target, which(target))) if chosen]
