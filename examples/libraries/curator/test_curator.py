"""Curator's recipes, as programs in Java. Each test is `kingslayer run FILE`."""


def test_latch(verdict_of):
    """After an outage of the whole ensemble, the old leader leads on a node that is about to expire."""
    assert verdict_of("latch.toml", "--faults", "kill-server") == "two leaders at once"


def test_mutex(verdict_of):
    """One worker at a time has the lock, under all faults."""
    assert verdict_of("mutex.toml") == "valid"
