"""How `shrink` and nights change the run of a library without changing the user's test."""

from __future__ import annotations

import os
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.options.config import RunConfig
from kingslayer.text.quoting import command_line

SEED: Final = "KINGSLAYER_SEED"
"""The variable of the environment with which the replay line gives the seed."""
STORE: Final = "KINGSLAYER_STORE"
"""The variable of the environment that names the store of every check, in place of the test's own."""
VARIATION: Final = "KINGSLAYER_VARIATION"
"""The variable of the environment that holds a Variation as JSON."""


class Variation(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Settings that replace those of one check. Other checks of the same test stay as they are.

    Attributes:
        check: the name of the class and what is checked, such as "Lock-lock".
        seed, count, time_limit: as the arguments of `Workers`.
        schedule: the file with the faults.
        store: the folder that keeps the run; "" for the test's own.
    """

    check: str
    seed: int
    count: int
    time_limit: float
    schedule: str
    store: str = ""

    @classmethod
    def of(cls, config: RunConfig, store: str = "") -> Variation:
        """Return the variation that gives a run this configuration."""
        return cls(_name(config), config.seed, config.concurrency, config.time_limit_s, config.schedule, store)


def varied(config: RunConfig, store: str | os.PathLike[str]) -> tuple[RunConfig, str | os.PathLike[str]]:
    """Return the configuration and the store of a run, as the environment changes them.

    Raises:
        UsageError: the variable holds no Variation.
    """
    store = os.environ.get(STORE) or store
    if not (text := os.environ.get(VARIATION)):
        return config, store
    try:
        variation = msgspec.json.decode(text, type=Variation)
    except msgspec.DecodeError as error:
        raise UsageError(
            f"the environment variable ${VARIATION} does not have the format that `kingslayer shrink` writes: {error}"
        ) from None
    if variation.check != _name(config):
        return config, store
    replay = f"{VARIATION}={command_line([text])} {config.replay}"
    sizes = {"nodes": variation.count, "concurrency": variation.count, "time_limit_s": variation.time_limit}
    return replace(
        config, seed=variation.seed, schedule=variation.schedule, replay=replay, **sizes
    ), variation.store or store


def replay_of(config: RunConfig, command: str) -> str:
    """Return `command` as a run's replay line, prefixed with the run's $KINGSLAYER_VARIATION if it has one."""
    variation = config.words()[0].removeprefix(f"{VARIATION}=")
    has_no_variation = variation == config.words()[0]
    return command if has_no_variation else f"{VARIATION}={command_line([variation])} {command}"


def _name(config: RunConfig) -> str:
    return f"{config.system}-{config.workload}"
