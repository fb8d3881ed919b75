"""Packet delay, loss and similar effects: the parameters that the faults `packets` and `access` share."""

from __future__ import annotations

from random import Random
from typing import Final, Literal

from kingslayer.nemesis.family import log_uniform
from kingslayer.nemesis.targets import Params

Kind = Literal["delay", "loss", "duplicate", "reorder", "corrupt", "rate", "storm"]
KINDS: Final[tuple[Kind, ...]] = ("delay", "loss", "duplicate", "reorder", "corrupt", "rate", "storm")
EFFECT_FIELDS: Final = ("delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt", "rate_kbit")
DELAY_MS_MAX: Final = 10_000


class PacketEffects(Params, frozen=True, omit_defaults=True, kw_only=True):
    """Network effects on packets, as with netem. A value of 0 disables an effect."""

    delay_ms: float = 0.0
    """How long each packet is held. Random schedules use 10 to 400."""
    jitter_ms: float = 0.0
    """By how much the delay varies, in both directions. Packets stay in order."""
    loss: float = 0.0
    """The probability that a packet is dropped. Random schedules use 0.02 to 0.5."""
    duplicate: float = 0.0
    """The probability that a packet arrives twice. Random schedules use 0.05 to 0.5."""
    reorder: float = 0.0
    """The probability that a packet overtakes those that `delay_ms` holds. Random schedules use 0.05 to 0.5."""
    corrupt: float = 0.0
    """The probability that one bit of a packet is flipped.

    The receiving kernel then drops it. Random schedules use 0.02 to 0.3.
    """
    rate_kbit: float = 0.0
    """The bandwidth of each link, in kbit/s.

    Packets that would wait for over 2 s are dropped. Random schedules use 256 to 8192.
    """

    def __post_init__(self) -> None:
        """Reject impossible values, and those that would let too few test packets through to verify the fault."""
        if any(not 0 <= getattr(self, name) <= 0.9 for name in ("loss", "duplicate", "reorder", "corrupt")):
            raise ValueError("loss, duplicate, reorder and corrupt must each be a probability between 0 and 0.9")
        if not 0 <= self.jitter_ms <= self.delay_ms <= DELAY_MS_MAX:
            raise ValueError("delay_ms must be between 0 and 10000, and jitter_ms must be between 0 and delay_ms")
        if self.reorder and not self.delay_ms - self.jitter_ms:
            raise ValueError("reorder needs a delay_ms above jitter_ms, since packets can only overtake delayed ones")
        if self.rate_kbit and not 64 <= self.rate_kbit <= 10_000_000:
            raise ValueError("rate_kbit must be between 64 and 10000000")

    def effects(self) -> dict[str, float]:
        """Return the nonzero effects, in the format of the node API."""
        return {name: getattr(self, name) for name in EFFECT_FIELDS if getattr(self, name)}

    def lost(self) -> float:
        """Return the probability that a packet does not arrive."""
        return 1 - (1 - self.loss) * (1 - self.corrupt)


def choose_effects(random: Random) -> dict[str, float]:
    """Choose a kind of effect and its strength, from barely noticeable to longer than an election timeout.

    A "storm" combines several effects. Reordering comes with a delay, because only delayed packets can be overtaken.
    """
    kind: Kind = random.choice(KINDS)
    ranges: dict[str, tuple[float, float]] = {
        "delay_ms": (10, 400),
        "loss": (0.02, 0.5),
        "duplicate": (0.05, 0.5),
        "reorder": (0.05, 0.5),
        "corrupt": (0.02, 0.3),
        "rate_kbit": (256, 8192),
    }
    chosen = {
        "delay": ("delay_ms",),
        "rate": ("rate_kbit",),
        "reorder": ("delay_ms", "reorder"),
        "storm": ("delay_ms", "loss", "duplicate", "reorder", "corrupt"),
    }.get(kind, (kind,))
    values = {name: log_uniform(random, *ranges[name], digits=2) for name in chosen}
    if kind in ("delay", "storm"):
        values["jitter_ms"] = round(values["delay_ms"] * random.choice((0, 0.25, 0.5)), 3)
    return values
