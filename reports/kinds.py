"""The kinds of anomalies in plain words. The texts are in kinds.toml."""

from __future__ import annotations

import tomllib
from functools import cache
from importlib import resources
from typing import NamedTuple


class AnomalyKind(NamedTuple):
    """A kind of anomaly: its topic, the rule that it breaks, a usual cause, and its words for a library.

    `allowed` names the answer that a script had to get in place of the wrong one.
    """

    topic: str
    rule: str
    cause: str
    library_rule: str = ""
    library_cause: str = ""
    allowed: str = ""


@cache
def kinds() -> dict[str, AnomalyKind]:
    """Return all kinds that kingslayer's own checkers report, by name."""
    topics = tomllib.loads(resources.files("kingslayer.reports").joinpath("kinds.toml").read_text(encoding="utf-8"))
    return {name: AnomalyKind(topic, **texts) for topic, named in topics.items() for name, texts in named.items()}


def plain_name(kind: str) -> str:
    """Return the name of a kind without Adya's name for it: "read skew" for "read skew (G-single)"."""
    return kind.partition(" (")[0]


def about(kind: str, of_workers: bool = False) -> AnomalyKind:
    """Return the texts of a kind. They are empty for a kind of a user's own checker."""
    texts = kinds().get(plain_name(kind), AnomalyKind("", "", ""))
    return (
        AnomalyKind(texts.topic, texts.library_rule or texts.rule, texts.library_cause or texts.cause)
        if of_workers
        else texts
    )
