"""Checks the form of what a user's checker returns."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from numbers import Integral

from msgspec.structs import replace

from kingslayer.api.errors import ContractError
from kingslayer.history.verdict import Anomaly, Verdict


def well_formed(verdict: object, checker: str) -> Verdict:
    """Return a verdict with plain integers, because numpy's cannot be stored. Raise ContractError for a wrong form."""
    if not isinstance(verdict, Verdict):
        raise ContractError(f"the checker {checker} returned a {type(verdict).__name__}", "return a Verdict")
    if mistake := next(_mistakes_in(verdict), ""):
        raise ContractError(f"the verdict of the checker {checker} {mistake}", "see help(kingslayer.Verdict)")

    return replace(
        verdict,
        anomalies=_plain(verdict.anomalies),
        unreported=_plain(verdict.unreported),
        situations={name: int(count) for name, count in verdict.situations.items()},
    )


def _mistakes_in(verdict: Verdict) -> Iterator[str]:
    if verdict.status not in ("valid", "invalid", "unknown"):
        yield f"has the status {verdict.status!r}, and needs valid, invalid or unknown"
    if not verdict.anomalies and (verdict.status == "invalid" or verdict.unreported):
        yield "needs at least one Anomaly in `anomalies`"

    for anomalies in (verdict.anomalies, verdict.unreported):
        if not _is_sequence_of(Anomaly, anomalies):
            yield "needs its anomalies as a tuple of Anomaly"
        elif not all(_is_sequence_of(Integral, anomaly.witness) for anomaly in anomalies):
            yield "needs each `witness` as a tuple with the `index` of each event"

    if not _are_counts(verdict.situations):
        yield 'needs its `situations` as counts by name, such as {"reads": 40}'


def _is_sequence_of(item_type: type, items: object) -> bool:
    return isinstance(items, Sequence) and all(isinstance(item, item_type) for item in items)


def _are_counts(situations: object) -> bool:
    if not isinstance(situations, Mapping) or not _is_sequence_of(str, [*situations]):
        return False
    return all(isinstance(count, Integral) and int(count) >= 0 for count in situations.values())


def _plain(anomalies: Sequence[Anomaly]) -> tuple[Anomaly, ...]:
    return tuple(replace(anomaly, witness=tuple(map(int, anomaly.witness))) for anomaly in anomalies)
