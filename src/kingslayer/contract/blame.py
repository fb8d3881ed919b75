"""Finds the smallest freedoms that explain some anomalies, and words them as a line of `without`."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from kingslayer.contract.terms import Contract
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.history.kinds import ByDesign, Freedom, about
from kingslayer.history.timeline import CLOCK, CRASH, FAILOVER, KILL, PARTITION, PAUSE, POWER, RESTART
from kingslayer.history.verdict import Anomaly
from kingslayer.promises import cluster
from kingslayer.text.quoting import toml_string

_PROCESS: Final = "process"
_CRASH_POINT: Final = "crash-point"
_LIKELIEST_FIRST: Final = (CLOCK, POWER, _PROCESS, RESTART, PARTITION, PAUSE)
"""Orders the occasions that explain equally much. Other families follow, and the wide FAILOVER is last.

The order chooses among the names of one fault. No advice follows from its choice between two faults.
"""
_RESTARTS: Final = frozenset((KILL, POWER, _PROCESS))
_MAY_BE_SLOW: Final = "the server may only be slow, such as while it warms up"


class Charge(NamedTuple):
    """An anomaly with its circumstances, the promise that it breaks, and the contract of its run."""

    promise: str
    anomaly: Anomaly
    contract: Contract

    @property
    def freedoms(self) -> Sequence[str]:
        """Those that would void its proof."""
        return self.anomaly.premise.freedoms if self.anomaly.premise else ()

    @property
    def may_be_design(self) -> bool:
        """Whether people choose a design that shows this anomaly in its circumstances."""
        by_design = about(self.anomaly.kind).by_design
        if by_design is not ByDesign.AT_FAULTS:
            return by_design is ByDesign.ALWAYS
        is_often_waived = any(row.is_often_waived for row in self.contract.rows if row.name == self.promise)
        return bool(self.occasions) or is_often_waived

    @property
    def is_about_timers(self) -> bool:
        """Whether timers that follow a wrong clock would explain it."""
        has_timers = bool(self.contract.ruling_out(Freedom.MOVES_DEADLINES))
        return has_timers and any(freedom != Freedom.LOSES_STATE for freedom in self.freedoms)

    @property
    def faults(self) -> set[str]:
        """The fault families that came before it. Crash points of both kinds count as two, a kill and a power cut."""
        seen = self.anomaly.circumstances
        if not seen:
            return set()
        families = {*seen.faults, *seen.earlier_faults}
        if _CRASH_POINT in families and {KILL, POWER} <= {*seen.occasions, *seen.earlier_occasions}:
            return (families | {KILL, POWER}) - {_CRASH_POINT}
        return families

    @property
    def occasions(self) -> set[str]:
        """The occasions that advice may name for it."""
        seen = self.anomaly.circumstances
        names = {*(seen.occasions or seen.faults)} if seen else set()
        if KILL in names:  # every other crash loses what a kill loses
            names = (names - {KILL}) | {RESTART}
        if RESTART not in names and PAUSE in names:  # the family would add its restarts
            names.discard(_PROCESS)
        return names


class Explanation(NamedTuple):
    """One weakness of a design: a freedom, or else the withdrawal of one promise. No occasion means at any time."""

    weakness: Freedom | str
    occasion: str
    charges: Sequence[Charge]

    @property
    def suspects(self) -> list[str]:
        """The fault families that may be its cause, if there are several. Only a rerun can tell.

        A fault may leave damage that only a later one shows. So the cause is certain only if some charge has followed
        no other kind of fault.
        """
        met = [charge.faults for charge in self.charges if charge.anomaly.circumstances]
        if not met or any(self._is_one_kind(families) for families in met):
            return []
        common = set.intersection(*met)
        return sorted(set.union(*met) if self._is_one_kind(common) else common)

    def _is_one_kind(self, families: set[str]) -> bool:
        return len(families) <= 1 or (self.occasion == RESTART and families <= _RESTARTS)

    def withdrawals(self) -> Iterator[Withdrawal]:
        """Yield the entries that declare it, also for the symptoms that no run has shown yet."""
        occasions = (self.occasion,) if self.occasion else ()
        if not isinstance(self.weakness, Freedom):
            yield Withdrawal(self.weakness, occasions)
        elif self.weakness is not Freedom.LOSES_STATE:
            for charge in self.charges:
                yield from (Withdrawal(promise, occasions) for promise in charge.contract.ruling_out(self.weakness))
        elif self.occasion == POWER:
            yield Withdrawal(cluster.POWER.name)
        elif self.occasion == RESTART:
            needs_crash = all(CRASH in charge.occasions for charge in self.charges)
            yield Withdrawal(cluster.CRASH.name, () if needs_crash else occasions)
            yield Withdrawal(cluster.POWER.name)
        elif self.occasion == FAILOVER:
            yield from (Withdrawal(row.name, occasions) for row in cluster.DURABILITY)
        else:
            yield Withdrawal(cluster.CRASH.name, occasions)


def explanations(charges: Sequence[Charge]) -> list[Explanation]:
    """Return few and small weaknesses that together explain all charges, each charge once.

    The choice is greedy: the occasion that the most charges share comes first.
    """
    unconditional = dict.fromkeys(charge.promise for charge in charges if not charge.occasions)
    found = [
        Explanation(promise, "", [charge for charge in charges if charge.promise == promise])
        for promise in unconditional
    ]
    remaining = [charge for charge in charges if charge.promise not in unconditional]
    while remaining:
        occasion = _likeliest_occasion(remaining)
        at_occasion = _explained_at(occasion, [charge for charge in remaining if occasion in charge.occasions])
        explained_ids = {id(charge) for explanation in at_occasion for charge in explanation.charges}
        assert explained_ids
        remaining = [charge for charge in remaining if id(charge) not in explained_ids]
        found += at_occasion
    return found


def _likeliest_occasion(charges: Sequence[Charge]) -> str:
    counts = Counter(name for charge in charges for name in charge.occasions)
    order = [*_LIKELIEST_FIRST, *sorted(counts.keys() - {FAILOVER}), FAILOVER]
    if not all(charge.is_about_timers for charge in charges if CLOCK in charge.occasions):
        order.remove(CLOCK)  # it stays among the other families
    return max(order, key=counts.__getitem__)


def _explained_at(occasion: str, charges: Sequence[Charge]) -> list[Explanation]:
    """Return the weaknesses at one occasion. What only a power cut has shown is left to that narrower occasion."""
    weaknesses = [_smallest_weakness(charge, occasion, charges) for charge in charges]
    needed = set()
    of_losses = set()
    for charge, weakness in zip(charges, weaknesses, strict=True):
        if occasion in (RESTART, FAILOVER) and POWER in charge.occasions:
            continue
        needed.add(weakness)
        if Freedom.LOSES_STATE in charge.freedoms:
            of_losses.add(weakness)

    # One loss of state is a smaller explanation than several weaknesses that all follow from it.
    is_loss = occasion != CLOCK and (len(of_losses) > 1 or Freedom.LOSES_STATE in of_losses)
    by_weakness: dict[Freedom | str, list[Charge]] = defaultdict(list)
    for charge, weakness in zip(charges, weaknesses, strict=True):
        if is_loss and Freedom.LOSES_STATE in charge.freedoms:
            by_weakness[Freedom.LOSES_STATE].append(charge)
        elif weakness in needed:
            by_weakness[weakness].append(charge)
    return [Explanation(weakness, occasion, explained) for weakness, explained in by_weakness.items()]


def _smallest_weakness(charge: Charge, occasion: str, all_charges: Sequence[Charge]) -> Freedom | str:
    if occasion == CLOCK and charge.is_about_timers:
        return Freedom.MOVES_DEADLINES
    # A power cut differs from a kill only by the data that it loses.
    if occasion == POWER and Freedom.LOSES_STATE in charge.freedoms:
        return Freedom.LOSES_STATE

    is_of_durability = Withdrawal(charge.promise).is_of_durability
    for freedom in (Freedom.ENDS_EARLY, Freedom.ENDS_LATE):
        promises = charge.contract.ruling_out(freedom)
        # An early end explains a stale status, but is no reason to assume one unless a holder or a rival has seen it.
        is_seen = is_of_durability or any(other.promise in promises for other in all_charges)
        if promises and is_seen and freedom in charge.freedoms:
            return freedom
    return Freedom.LOSES_STATE if is_of_durability else charge.promise


def advice(charges: Iterable[Charge], *, can_shrink: bool = True) -> str:
    """Return a sentence with the narrowest declarations under which some anomalies would be by design.

    It is empty if nobody would choose a design with these anomalies. The run of an experiment cannot be shrunk.
    """
    charges = [*charges]
    declarations = _declarations(charges, can_shrink=can_shrink)
    if not any(about(charge.anomaly.kind).is_bound_by_failover for charge in charges):
        return declarations
    if not declarations:
        return f"{_MAY_BE_SLOW}; if that is by design, declare it with a larger failover_s"
    return f"{_MAY_BE_SLOW}, and need a larger failover_s. Otherwise, {declarations}"


def _declarations(charges: Sequence[Charge], *, can_shrink: bool) -> str:
    """Return the part of the advice that offers lines to paste, or says why it offers none yet."""
    limits_s = defaultdict(list)
    others = []
    for charge in charges:
        if charge.anomaly.ttl_limit_s:
            limits_s[charge.promise.partition(".")[0]].append(charge.anomaly.ttl_limit_s)
        else:
            others.append(charge)

    lines = [f"ttl_max_s = {min(measured_s):g} for the {name}" for name, measured_s in sorted(limits_s.items())]
    # The withdrawal of a promise would hide all its anomalies, so a certain bug among them rules it out.
    with_bugs = {charge.promise for charge in others if not charge.may_be_design}
    found = explanations([charge for charge in others if charge.promise not in with_bugs])
    if not (lines or found):
        return ""

    suspects = sorted({family for explanation in found for family in explanation.suspects})
    remedy = "`kingslayer shrink`" if can_shrink else "a test with fewer of them"
    question = f"several faults fit ({', '.join(suspects)}), and {remedy} finds the one that matters"
    if entries := _joined(entry for certain in found if not certain.suspects for entry in certain.withdrawals()):
        # The remark is a TOML comment, so that the advice can still be pasted.
        remark = f"  # for the other anomalies, {question}" if suspects else ""
        lines.append(f"without = [{', '.join(toml_string(str(entry)) for entry in entries)}]{remark}")
    if not lines:
        return f"if that is by design, declare it only when you know its cause: {question}"
    cause = "the server shortens a time to live without saying so; " if limits_s else ""
    return f"{cause}if that is by design, declare it: {', and '.join(lines)}"


def _joined(entries: Iterable[Withdrawal]) -> list[Withdrawal]:
    """Return the entries in order, with the occasions of each promise in one entry."""
    whole = set()
    occasions: dict[str, set[str]] = defaultdict(set)
    for entry in entries:
        if entry.occasions:
            occasions[entry.promise].update(entry.occasions)
        else:
            whole.add(entry)
    unconditional = {entry.promise for entry in whole if entry.applies_at(None)}
    partial = [Withdrawal(name, tuple(sorted(occasions[name]))) for name in occasions.keys() - unconditional]
    return sorted([*whole, *partial])
