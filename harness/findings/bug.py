"""The identity of a bug: a broken promise together with its trigger. It stays the same in other runs."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from kingslayer.history.effects import Effect
from kingslayer.history.verdict import Circumstances
from kingslayer.nemesis import FAMILIES

MESSAGE_CHARS_MAX: Final = 120
_OF_JSON: Final = re.compile(r'"(?:msg|message)": ?"((?:[^"\\]|\\.)*)"')
_VARYING: Final = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*')|\w*\d(?:[\w.:/-]*\w)?|\b[a-f]{8,}\b""")
"""Matches the parts of a log line that vary between runs: quoted names, and words with digits."""
_MONTH: Final = re.compile(r"(?<=# )(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) (?=#)")
_PLAIN_FAMILIES: Final = {Effect.RESTARTS: "kill", Effect.PAUSES: "pause", Effect.CUTS_LINKS: "partition"}
"""The family that has only this effect. A bug that needs a kill is also triggered by a power failure."""
_EARLY_ENDS: Final = frozenset(
    ("lost early", "early grant", "double grant", "two leaders at once", "double claim", "stale claim accepted")
)
"""The ways to notice that a hold has ended too early: its holder is told so, or another client gets or ends it."""


class Traits(NamedTuple):
    """What one anomaly tells about its bug.

    Attributes:
        promise: the name of the promise that it breaks.
        message, place: for an error in a server's log, the line as `normalized` returns it, and the function.
        published: the name of the published bug whose signature it has.
    """

    promise: str
    kind: str
    circumstances: Circumstances = Circumstances()
    message: str = ""
    place: str = ""
    published: str = ""

    @property
    def suspected_faults(self) -> tuple[str, ...]:
        """The faults during the proof. Without any, all earlier ones: their damage may show much later."""
        return self.circumstances.faults or self.circumstances.earlier_faults


class Bug(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A broken promise together with its trigger. A bug without a trigger shows under plain load.

    Attributes:
        promises, kinds: what it breaks, and the kinds of its anomalies. The main ones come first.
        life_cycle: the late or repeated call that it needs, such as "release when finished".
        faults: the fault families that it needs.
        message, place: as in Traits. They identify a panic, whatever has triggered it.
        published: the name of a published bug. That bug's signature then decides which anomalies belong to it.
    """

    promises: tuple[str, ...]
    kinds: tuple[str, ...]
    life_cycle: str = ""
    faults: tuple[str, ...] = ()
    message: str = ""
    place: str = ""
    published: str = ""

    def __post_init__(self) -> None:
        if not (self.promises and self.kinds):
            raise ValueError("a bug needs at least one entry in `promises`, and one in `kinds`")

    def __str__(self) -> str:
        return f"{self.kinds[0]} {self.trigger}".strip()

    @property
    def trigger(self) -> str:
        """A phrase such as "after partition" or "in store.defrag"; empty for plain load."""
        if self.place:
            return f"in {self.place}"
        if self.message:
            return f"({self.message})"
        causes = [*self.faults, self.life_cycle] if self.life_cycle else self.faults
        return f"after {' and '.join(causes)}" if causes else ""

    def joined(self, other: Bug) -> Bug:
        """Return this bug with the promises and the kinds of another one as well."""
        promises = tuple(dict.fromkeys(self.promises + other.promises))
        return msgspec.structs.replace(self, promises=promises, kinds=tuple(dict.fromkeys(self.kinds + other.kinds)))

    def explains(self, anomaly: Traits) -> bool:
        """Return whether this bug may have caused an anomaly. If the bug is known, that excuses the anomaly."""
        if self.published:
            return anomaly.published == self.published
        if not self._does_harm_of(anomaly):
            return False
        if not (_may_be_same(self.message, anomaly.message) and _may_be_same(self.place, anomaly.place)):
            return False
        if self.life_cycle and self.life_cycle not in anomaly.circumstances.life_cycles:
            return False
        if not self.faults:
            return True

        is_near = not with_plain_families(anomaly.suspected_faults).isdisjoint(self.faults)
        return is_near and with_plain_families(anomaly.circumstances.earlier_faults).issuperset(self.faults)

    def _does_harm_of(self, anomaly: Traits) -> bool:
        if not self.trigger:
            return anomaly.promise in self.promises and anomaly.kind in self.kinds

        # After one trigger, chance decides who notices the harm first, and so which promise of the facet is broken.
        facets = {promise.partition(".")[0] for promise in self.promises}
        return anomaly.promise.partition(".")[0] in facets and self.may_show_as(anomaly.kind)

    def may_show_as(self, kind: str) -> bool:
        """Return whether this bug's anomalies can have that kind."""
        is_early_end = kind in _EARLY_ENDS and not _EARLY_ENDS.isdisjoint(self.kinds)
        return kind in self.kinds or (bool(self.trigger) and is_early_end)

    def is_shown_by(self, anomaly: Traits) -> bool:
        """Return whether an anomaly counts as a reproduction of this bug.

        One that follows a late call does not count for a bug that needs none. Otherwise a sure bug of late calls would
        stand in for a rare bug of the same promise, and shrinking and bisecting would follow the wrong one.
        """
        has_other_suspect = bool(anomaly.circumstances.life_cycles) and not (self.life_cycle or self.published)
        return self.explains(anomaly) and not has_other_suspect


def possible_bugs(anomaly: Traits) -> list[Bug]:
    """Return the bugs that one anomaly suggests, the likeliest first.

    Each has one of the anomaly's late calls and one of its faults. Only an anomaly without either suggests the wider
    bug that does not need it.
    """
    life_cycles = anomaly.circumstances.life_cycles
    faults = anomaly.circumstances.faults if life_cycles else anomaly.suspected_faults
    if anomaly.message or anomaly.place:
        faults = ()
    return [
        Bug(
            promises=(anomaly.promise,),
            kinds=(anomaly.kind,),
            life_cycle=life_cycle,
            faults=(family,) if family else (),
            message=anomaly.message,
            place=anomaly.place,
            published=anomaly.published,
        )
        for life_cycle in life_cycles or [""]
        for family in faults or [""]
    ]


def with_plain_families(families: Iterable[str]) -> set[str]:
    """Return these fault families, and the plain ones whose effects they include."""
    found = set(families)
    for name in found & FAMILIES.keys():
        effects = FAMILIES[name].effects
        if Effect.LOSES_SERVICE not in effects:  # such a fault hits the database, and not the nodes
            found.update(plain for effect, plain in _PLAIN_FAMILIES.items() if effect in effects)
    return found


def normalized(line: str) -> str:
    """Return a log line with "#" in place of its times, numbers and quoted names."""
    field = _OF_JSON.search(line)
    message = field[1] if field else line
    return _MONTH.sub("", _VARYING.sub("#", message))[:MESSAGE_CHARS_MAX]


def _may_be_same(mine: str, theirs: str) -> bool:
    """Compare two messages or places. One may be missing, for example if a stack trace was cut off."""
    return mine == theirs or not (mine and theirs)
