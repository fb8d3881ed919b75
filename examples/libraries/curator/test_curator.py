"""Curator's recipes, as programs in Java. Each test is `kingslayer run FILE`."""

import pytest

TRIES = 3
"""The bug needs a race, which some runs miss."""


def test_latch(verdict_of):
    """After an outage of the whole ensemble, the old leader leads on a node that is about to expire."""
    for _ in range(TRIES):
        if (verdict := verdict_of("latch.toml", "--faults", "kill-server")) != "valid":
            assert verdict == "two leaders at once"
            return
    pytest.skip(f"{TRIES} runs were valid: each missed the race")


def test_mutex(verdict_of):
    """One worker at a time has the lock, under all faults."""
    assert verdict_of("mutex.toml") == "valid"
