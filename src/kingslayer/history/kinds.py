"""The kinds of anomalies: their words, and what can cause them. The table is kinds.toml."""

from __future__ import annotations

import tomllib
from enum import StrEnum
from functools import cache
from importlib import resources
from typing import Final

import msgspec


class Freedom(StrEnum):
    """Something that a weaker design does at a fault, and that clients can notice in several ways."""

    ENDS_EARLY = "ends early"  # a hold ends within its time to live
    ENDS_LATE = "ends late"  # a hold outlasts its time to live
    MOVES_DEADLINES = "moves deadlines"  # all timers follow a wrong clock, in both directions
    LOSES_STATE = "loses state"  # acknowledged changes are undone


class ByDesign(StrEnum):
    """When people choose a design that shows a kind of anomaly. Only then does the advice offer a withdrawal."""

    NEVER = "never"  # such as a crash, or a value that nobody wrote
    AT_FAULTS = "at faults"  # such as two holders after a restart. Without a fault, that is a race
    ALWAYS = "always"  # such as a stale read at a follower


class AnomalyKind(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A kind of anomaly: its topic, the rule that it breaks, a usual cause, and its words for a library.

    Attributes:
        allowed: names the answer that a script had to get in place of the wrong one.
        is_bound_by_failover: its limit on time grows with `failover_s`.
        freedoms: each of them can lead to it.
        doubts: the kinds of doubt about a set-up with which a correct server can show it.
        shows_loss: after a restart, lost data is its most likely cause.
        is_crash: a server has died.
        is_of_test: a user's test has found it. Only that test repeats it, and nothing but pytest's xfail allows it.
        is_timeless: in an imported file, no wrong clock and no expiry explains it.
        is_certain: neither does a refusal or a key that the reader has overlooked.
        is_redelivery: at-least-once delivery explains it.
    """

    topic: str = ""
    rule: str
    cause: str
    library_rule: str = ""
    library_cause: str = ""
    allowed: str = ""
    by_design: ByDesign
    is_bound_by_failover: bool = False
    freedoms: tuple[Freedom, ...]
    doubts: tuple[str, ...] = ()
    shows_loss: bool = False
    is_crash: bool = False
    is_of_test: bool = False
    is_timeless: bool = False
    is_certain: bool = False
    is_redelivery: bool = False


_OF_A_USER: Final = AnomalyKind(rule="", cause="", by_design=ByDesign.AT_FAULTS, freedoms=())


@cache
def kinds() -> dict[str, AnomalyKind]:
    """Return all kinds that kingslayer's own checkers report, by name."""
    topics = tomllib.loads(resources.files("kingslayer.history").joinpath("kinds.toml").read_text(encoding="utf-8"))
    return {
        name: msgspec.convert({"topic": topic, **facts}, AnomalyKind)
        for topic, named in topics.items()
        for name, facts in named.items()
    }


def plain_name(kind: str) -> str:
    """Return the name of a kind without Adya's name for it: "read skew" for "read skew (G-single)"."""
    return kind.partition(" (")[0]


def about(kind: str, of_workers: bool = False) -> AnomalyKind:
    """Return the facts of a kind. They are empty for a kind of a user's own checker."""
    facts = kinds().get(plain_name(kind), _OF_A_USER)
    if not of_workers:
        return facts
    rule = facts.library_rule or facts.rule
    return msgspec.structs.replace(facts, rule=rule, cause=facts.library_cause or facts.cause, allowed="")
