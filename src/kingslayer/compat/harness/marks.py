"""The marks of earlier releases. Each is upgraded when it is read, and excuses exactly what it did."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import asdict, replace

from kingslayer.api.features import FINAL_EXPIRY
from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.words import how_ended
from kingslayer.harness.findings.bug import (
    LOST_STATE,
    MESSAGE_CHARS_MAX,
    AnomalyTraits,
    Bug,
    earlier_words,
    with_plain_families,
)
from kingslayer.options.config import RunConfig
from kingslayer.primitives.lock import LOCK_FINAL_EXPIRY

_OF_JSON: Final = re.compile(r'"(?:msg|message)": ?"((?:[^"\\]|\\.)*)"')
_VARYING: Final = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*')|\w*\d(?:[\w.:/-]*\w)?|\b[a-f]{8,}\b""")
"""Matches the parts of a log line that vary between runs: quoted names, and words with digits."""
_MONTH: Final = re.compile(r"(?<=# )(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) (?=#)")
_EARLY_ENDS: Final = frozenset(
    ("lost early", "early grant", "double grant", "two leaders at once", "double claim", "stale claim accepted")
)
"""The kinds that marks of release 0.6.0 take for one early end. A further kind would widen those marks."""


class HarmWithTrigger(Bug, frozen=True, kw_only=True):
    """A mark that lists its kinds, as in release 0.6.0. There, a bug was some harm together with its trigger."""

    @property
    def is_known_by_trigger(self) -> bool:
        """Whether it names a promise and no requests, as each mark did that the release wrote."""
        return bool(self.promises) and not self.requests

    @property
    def covers_whole_incident(self) -> bool:
        return self.is_known_by_trigger

    @property
    def scope(self) -> str:
        if self.is_known_by_trigger and self.trigger and not self.published:
            return f"every {' or '.join(self.kinds)} {self.trigger}, and other views of the same harm"
        return super().scope

    def _may_break_promise_of(self, anomaly: AnomalyTraits) -> bool:
        if super()._may_break_promise_of(anomaly):
            return True
        if not (self.is_known_by_trigger and self.trigger):
            return False

        # After one trigger, chance decides who notices the harm first, and so which promise of the facet is broken.
        facets = {promise.partition(".")[0] for promise in self.promises}
        return anomaly.promise.partition(".")[0] in facets or self._is_same_loss(anomaly)

    def _has_kind_of(self, anomaly: AnomalyTraits) -> bool:
        """Compare the harm, which must also have followed one of the mark's faults directly."""
        seen = anomaly.circumstances
        recent_words = with_plain_families(seen.occasions or seen.faults) or earlier_words(seen)
        if self.faults and recent_words.isdisjoint(self.faults):
            return False
        if self.is_known_by_trigger and self._is_same_loss(anomaly):
            return True

        # For a bug with a trigger, all kinds that show a hold ending too early count as one kind.
        is_early_end = anomaly.kind in _EARLY_ENDS and not _EARLY_ENDS.isdisjoint(self.kinds)
        return anomaly.kind in self.kinds or (bool(self.trigger) and is_early_end)

    def _has_message_and_place_of(self, anomaly: AnomalyTraits) -> bool:
        if not self.is_known_by_trigger:
            return super()._has_message_and_place_of(anomaly)

        # The release joined a plain exit to the bug of an alarm, and took the message from that alarm alone.
        is_exit_ignored = anomaly.is_plain_exit and len(self.kinds) > 1
        message = "" if is_exit_ignored else anomaly.message
        return _may_be_same(self.message, message) and _may_be_same(self.place, anomaly.place)

    def _is_same_loss(self, anomaly: AnomalyTraits) -> bool:
        return LOST_STATE in self.kinds and _is_hold_lost_at_restart(anomaly)


def upgraded_bug(bug: Bug) -> Bug:
    """Return a bug that was read from a file, in the class that has the rules of its form."""
    return HarmWithTrigger(**asdict(bug)) if bug.is_limited_to_kinds else bug


def upgraded_result(bug: Bug, kinds: tuple[str, ...]) -> Bug:
    """Return the bug that a hunt has tried to shrink. Before 0.6.0, a hunt stored only its kinds."""
    return Bug(kinds=kinds) if bug == Bug() else upgraded_bug(bug)


def was_lost_state(anomaly: AnomalyTraits) -> bool:
    """Return whether a release before 0.8.0 reported an anomaly as "lost state". A mark of that kind excuses it."""
    return _is_hold_lost_at_restart(anomaly) or bool(anomaly.durability)


def with_options_of_mark(config: RunConfig, bug: Bug) -> RunConfig:
    """Return the run of a case. In 0.6.0 each described lock promised a final expiry, so its cases still test that."""
    is_described_lock = config.system.endswith(".toml") and config.workload == "lock"
    is_released = isinstance(bug, HarmWithTrigger) and bug.is_known_by_trigger
    if is_described_lock and is_released and LOCK_FINAL_EXPIRY.name in bug.promises:
        return replace(config, options={FINAL_EXPIRY: "yes"} | config.options)
    return config


def message_of_line(line: str) -> str:
    """Return a log line as marks from before 0.8.0 have stored it in `message`. Any change here breaks those marks."""
    field = _OF_JSON.search(line)
    message = field[1] if field else line
    return _MONTH.sub("", _VARYING.sub("#", message))[:MESSAGE_CHARS_MAX]


def message_of_exit(end: EndedEvent) -> str:
    """Return the `message` of a plain exit in those marks: its signal or exit code, and its last line."""
    return ": ".join([how_ended(end.code), *map(message_of_line, end.log[-1:])])


def _is_hold_lost_at_restart(anomaly: AnomalyTraits) -> bool:
    """Return whether a script has seen what 0.6.0, which had no scripts across faults, reported as "lost state"."""
    is_scripted_hold = anomaly.is_of_script and anomaly.promise.partition(".")[0] in ("lock", "election", "lease")
    has_met_restart = "kill" in with_plain_families(anomaly.circumstances.faults)
    return is_scripted_hold and has_met_restart and anomaly.kind in _EARLY_ENDS


def _may_be_same(mine: str, theirs: str) -> bool:
    """Compare two messages or places, of which one may be missing."""
    return mine == theirs or not (mine and theirs)
