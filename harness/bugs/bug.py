"""The identity of a bug: a broken promise, narrowed by its blame and by what `shrink` has confirmed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from textwrap import shorten
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.checkers.every_run.crashes import CAUSED_BY, Crash, report_text
from kingslayer.history.effects import Effect
from kingslayer.history.verdict import LATE, Circumstances
from kingslayer.nemesis import FAMILIES

MESSAGE_CHARS_MAX: Final = 120
LOST_STATE: Final = "lost state"
_PLAIN_FAMILIES: Final = {Effect.RESTARTS: "kill", Effect.PAUSES: "pause", Effect.CUTS_LINKS: "partition"}
"""The family that has only this effect. A bug that needs a kill is also triggered by a power failure."""


class AnomalyTraits(NamedTuple):
    """What one anomaly tells about its bug.

    Attributes:
        promise: the name of the promise that it breaks.
        crash, place: what identifies a crash or an alarm, and the function that raised it.
        message: its alarm or last words without the parts that vary. A bug without a `cause` is known by that.
        published: the name of the published bug whose signature it has.
        is_plain_exit: the server has raised no alarm, so `message` has its exit code and its last line.
        is_of_script: its key belongs to a script, and not to the workload's usual clients.
        contradicts: for a lost kept hold, the promises under which a script would report its end.
        durability: for a lost canary or kept hold, the promise of durability whose mark excuses it.
        last_crash: for a server that never recovered and is dead, the crash that ended its last start.
        withdrawal: the advice under which it would be by design, if the system is a user's and its fault is certain.
    """

    promise: str
    kind: str
    circumstances: Circumstances = Circumstances()
    message: str = ""
    place: str = ""
    published: str = ""
    is_plain_exit: bool = False
    is_of_script: bool = False
    crash: Crash = Crash()
    contradicts: tuple[str, ...] = ()
    durability: str = ""
    last_crash: Crash = Crash()
    withdrawal: str = ""


class Bug(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The anomalies that count as one bug. Each field that is set is a condition, so `Bug()` has them all.

    Attributes:
        promises: what it breaks.
        kinds: the kinds of its anomalies, the main one first. With `any_kind`, they only name the bug.
        requests: what the holders in its shrunk script send, such as "late release".
        faults: what the faults of its shrunk case have done, in the words of `without`.
        under: the occasion on which the service takes a freedom, such as "clock". It means the same as in `without`.
        life_cycle: a late call that must have come on the key, such as "release when finished".
        cause, trace, position, place: as in Crash and AnomalyTraits. They identify a crash, whatever has led to it.
        last_lines: as in Crash. They identify a crash without frames, in place of its cause.
        message: identifies a crash whose `cause` is not recorded.
        published: the name of a published bug. That bug's signature then decides which anomalies belong to it.
    """

    promises: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()
    any_kind: bool = False
    requests: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    under: str = ""
    life_cycle: str = ""
    cause: str = ""
    trace: tuple[str, ...] = ()
    position: str = ""
    last_lines: tuple[str, ...] = ()
    message: str = ""
    place: str = ""
    published: str = ""

    @classmethod
    def of(cls, anomaly: AnomalyTraits) -> Bug:
        """Return the bug of one anomaly, without conditions on requests or faults, which only shrinking confirms."""
        return cls(
            promises=(anomaly.promise,),
            kinds=(anomaly.kind,),
            any_kind=True,
            cause=anomaly.crash.cause,
            trace=anomaly.crash.trace,
            position=anomaly.crash.position,
            last_lines=anomaly.crash.last_lines,
            message="" if anomaly.crash.cause else anomaly.message,
            place=anomaly.place,
            published=anomaly.published,
        )

    def __str__(self) -> str:
        return f"{self.name} {self.trigger}".strip()

    @property
    def name(self) -> str:
        """Its main kind of anomaly, or else its promise."""
        return next(iter(self.kinds + self.promises), "any anomaly")

    @property
    def is_crash(self) -> bool:
        """Whether it is one crash or alarm, whatever has led to it."""
        return bool(self.cause or self.message or self.place or self.trace)

    @property
    def trigger(self) -> str:
        """A phrase such as "after partition" or "in store.defrag"; empty if nothing narrows the bug."""
        if root_cause := next((entry for entry in self.trace if entry.startswith(CAUSED_BY)), ""):
            return shorten(root_cause, MESSAGE_CHARS_MAX, placeholder=" …")
        if self.position and not self.trace:
            return f"at {self.position}"
        if self.place and self.trace[:1] not in ((), (self.place,)):
            return f"in {self.place} ({self.trace[0]})"
        if self.place or self.trace:
            return f"in {self.place or self.trace[0]}"
        if len(self.last_lines) > 2:  # the cause may be an earlier line, or only a banner
            return f"({shorten(report_text(self.last_lines[:-1]), MESSAGE_CHARS_MAX, placeholder=' …')})"
        if self.cause or self.message:
            return f"({shorten(self.cause or self.message, MESSAGE_CHARS_MAX, placeholder=' …')})"
        causes = [*filter(None, (*self.requests, *self.faults, self.life_cycle))]
        if causes:
            return f"after {' and '.join(causes)}"
        return f"under {self.under}" if self.under else ""

    @property
    def scope(self) -> str:
        """A phrase for all that the bug excuses while it is known."""
        if self.published:
            return f"every anomaly with the signature of {self.published}"
        what = " or ".join(self.kinds) if self.is_limited_to_kinds else "anomaly"
        promises = " or ".join(self.promises) or "any promise"
        return f"every {what} that breaks {promises} {self.trigger or 'in any way'}"

    def narrowed(self, reproductions: Sequence[AnomalyTraits]) -> Bug:
        """Return the bug with the requests and the faults that came before each reproduction of its shrunk case."""
        if self.is_crash or not reproductions:
            return self
        first = reproductions[0].circumstances
        requests = _with_plain_requests(first.requests)
        faults = earlier_words(first) & FAMILIES.keys()
        for anomaly in reproductions:
            requests &= _with_plain_requests(anomaly.circumstances.requests)
            faults &= earlier_words(anomaly.circumstances)

        # If there are late requests, only they count. The other requests are just one of several ways to end the hold.
        late_requests = [name for name in requests if name.startswith(LATE)]
        # A family that another one implies is dropped, such as `kill` beside `power`.
        needs_occasion = all(self.under in anomaly.circumstances.occasions for anomaly in reproductions)
        return replace(
            self,
            under=self.under if needs_occasion else "",
            requests=tuple(sorted(late_requests or requests)),
            faults=tuple(sorted(name for name in faults if name not in with_plain_families(faults - {name}))),
        )

    def explains(self, anomaly: AnomalyTraits) -> bool:
        """Return whether an anomaly meets all conditions. A mark of the bug may still be too wide to excuse it."""
        if self.published:
            return anomaly.published == self.published
        if not self.under and anomaly.durability in self.promises:
            anomaly = anomaly._replace(kind=LOST_STATE, promise=anomaly.durability)
        anomaly = anomaly._replace(crash=self._crash_of(anomaly))
        if not (self._may_break_promise_of(anomaly) and self._has_kind_of(anomaly)):
            return False

        seen = anomaly.circumstances
        return (
            self._is_same_crash(anomaly)
            and self.under in ("", *seen.occasions)
            and self.life_cycle in ("", *seen.life_cycles)
            and _with_plain_requests(seen.requests).issuperset(self.requests)
            and earlier_words(seen).issuperset(self.faults)
        )

    def is_too_wide_for(self, anomaly: AnomalyTraits) -> bool:
        """Return whether the anomaly is a crash, and this bug lacks what tells that crash from another one."""
        crash = self._crash_of(anomaly)
        if self.published or self.last_lines or not crash.cause:
            return False
        if not self.cause:
            return True
        if self.trace or self.position:
            return False

        has_spot = bool(crash.trace or crash.position or crash.last_lines)
        lacks_place = bool(anomaly.place) and not self.place
        return has_spot or lacks_place

    def _crash_of(self, anomaly: AnomalyTraits) -> Crash:
        """Return the crash that this bug is compared with. A crash also covers a restart that it has prevented."""
        return anomaly.last_crash if self.cause and anomaly.last_crash.cause else anomaly.crash

    @property
    def is_limited_to_kinds(self) -> bool:
        """Whether its kinds are a condition, and not only its name."""
        return bool(self.kinds) and not self.any_kind

    def _may_break_promise_of(self, anomaly: AnomalyTraits) -> bool:
        if not self.promises or anomaly.promise in self.promises:
            return True
        return bool(self.under) and not set(self.promises).isdisjoint(anomaly.contradicts)

    def _has_kind_of(self, anomaly: AnomalyTraits) -> bool:
        return not self.is_limited_to_kinds or anomaly.kind in self.kinds

    def _is_same_crash(self, anomaly: AnomalyTraits) -> bool:
        """Compare the causes and the places. If a stack trace was cut off, the cause alone decides."""
        if self.last_lines:
            return self.last_lines == anomaly.crash.last_lines
        if self.cause not in ("", anomaly.crash.cause):
            return False
        if not Crash(self.cause, self.trace, self.position).may_be_at_same_spot(anomaly.crash):
            return False
        return self._has_message_and_place_of(anomaly)

    def _has_message_and_place_of(self, anomaly: AnomalyTraits) -> bool:
        if self.message and self.message != anomaly.message:
            return False
        is_cut_off = bool(self.cause or self.message) and not anomaly.place
        return is_cut_off or self.place in ("", anomaly.place)


def _with_plain_requests(requests: Sequence[str]) -> set[str]:
    """Return these requests, and their names without the prefix: "late release" adds "release"."""
    return {*requests, *(name.removeprefix(LATE) for name in requests)}


def earlier_words(seen: Circumstances) -> set[str]:
    """Return each word by which a mark may name a fault before an anomaly."""
    return with_plain_families(seen.earlier_occasions or seen.earlier_faults)


def with_plain_families(families: Iterable[str]) -> set[str]:
    """Return these fault families, and the simpler families whose effects they include: `power` adds `kill`."""
    expanded = set(families)
    for name in expanded & FAMILIES.keys():
        effects = FAMILIES[name].effects
        if Effect.LOSES_SERVICE not in effects:  # such a fault hits the database, and not the nodes
            expanded.update(plain for effect, plain in _PLAIN_FAMILIES.items() if effect in effects)
    return expanded
