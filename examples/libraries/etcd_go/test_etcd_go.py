"""The package concurrency of etcd's client, as programs in Go. Each test is `kingslayer run FILE`."""


def test_election(verdict_of):
    """A leader whose session ends stops in time, under all faults."""
    assert verdict_of("election.toml") == "valid"


def test_mutex(verdict_of):
    """One worker at a time has the lock, under all faults."""
    assert verdict_of("mutex.toml") == "valid"
