"""What a seed chooses about the guest. One fixed machine would never show some races."""

from __future__ import annotations

from random import Random
from typing import Final

import msgspec

INSTRUCTIONS_NS: Final = (1, 1, 1, 2)
DISKS_US: Final = (20, 200, 1000, 3000)
AT_WAKE_UP: Final = "at wake-up"
AFTER_SLICE: Final = "after the slice"


class GuestTraits(msgspec.Struct, frozen=True, kw_only=True):
    """The traits of a guest.

    Attributes:
        threads: how many CPUs Go, Java and Tokio believe they have. The guest has one.
        instruction_ns: how long an instruction takes.
        preemption: whether a thread that wakes up takes the CPU at once, or waits for the end of the time slice.
        slice_us: how long a thread runs before another one gets its turn.
        disk_us: how long the disk takes for a request.
        link_us: how long a packet takes to reach a node.
        slack_us: how late a timer may fire, so that the kernel can serve several at once.
        burst_ms: the clients start the operations of each period of this length together; 0: one by one. At the
            guest's low rate, few operations would overlap without bursts. They also need fewer process switches.
    """

    threads: int
    instruction_ns: int
    preemption: str
    slice_us: int
    disk_us: int
    link_us: int
    slack_us: int = 50
    burst_ms: int = 0

    @classmethod
    def of_seed(cls, seed: int) -> GuestTraits:
        """Return the machine of a seed. Frequent switches between processes slow QEMU down, so few seeds have them."""
        choice = Random(f"machine {seed}").choice  # noqa: S311 - reproducible, not secret
        return cls(
            threads=choice((1, 2, 4, 4, 8)),
            instruction_ns=choice(INSTRUCTIONS_NS),
            preemption=choice((AFTER_SLICE, AFTER_SLICE, AT_WAKE_UP)),
            slice_us=choice((100, 750, 3000)),
            disk_us=choice(DISKS_US),
            link_us=choice((0, 0, 500, 2000)),
            slack_us=choice((50, 1000, 1000, 1000)),
            burst_ms=choice((0, 50, 100, 100)),
        )

    def environment(self) -> dict[str, str]:
        """Return the variables that tell servers their number of CPUs."""
        java = f"-XX:ActiveProcessorCount={self.threads}"
        return {"GOMAXPROCS": str(self.threads), "TOKIO_WORKER_THREADS": str(self.threads), "JDK_JAVA_OPTIONS": java}

    def __str__(self) -> str:
        return (
            f"threads {self.threads}, {1000 // self.instruction_ns} MIPS, preemption {self.preemption}, "
            f"time slice {self.slice_us} µs, disk {self.disk_us} µs, links {self.link_us} µs, "
            f"timer slack {self.slack_us} µs, "
            + (f"operations in bursts every {self.burst_ms} ms" if self.burst_ms else "operations one by one")
        )
