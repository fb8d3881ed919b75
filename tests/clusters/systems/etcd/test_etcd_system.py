"""The system etcd without a cluster: versions, options and imports."""

from __future__ import annotations

import re
import subprocess
import sys
from typing import NamedTuple

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import System
from kingslayer.clusters.systems.etcd import Etcd


class Address(NamedTuple):
    """A node with what a facet needs."""

    ip: str = "127.0.0.1"


def test_it_is_a_system_and_its_default_is_the_newest(monkeypatch) -> None:
    """Without a version, the newest one is taken, by number and not by text."""
    monkeypatch.delenv("KINGSLAYER_DEFAULT_VERSIONS", raising=False)
    system: System = Etcd()
    assert system.version == "3.5.30"
    assert sorted(Etcd.info.versions, key=lambda version: [int(part) for part in version.split(".")]) == list(
        Etcd.info.versions
    )


def test_an_unknown_version_names_the_known_ones() -> None:
    """The error names the unknown version, and its hint the known ones."""
    with pytest.raises(UsageError) as caught:
        Etcd("9.9")
    assert "9.9" in caught.value.message
    assert "--binary" in caught.value.hint
    assert all(version in caught.value.hint for version in Etcd.info.versions)


def test_a_wrong_way_to_read_is_refused_before_anything_starts() -> None:
    """Both the system and the facet refuse it, and name the possible values."""
    with pytest.raises(UsageError, match="sloppy"):
        Etcd("", {"reads": "sloppy"})
    with pytest.raises(UsageError) as caught:
        Etcd().facets["register"](Address(), {"reads": "sloppy"})  # type: ignore[arg-type]
    assert "linearizable, serializable" in caught.value.hint


@pytest.mark.parametrize(
    ("version", "flags"),
    [
        ("3.5.1", {"experimental-compaction-batch-limit"}),
        ("3.5.16", {"experimental-compaction-batch-limit", "experimental-snapshot-catchup-entries"}),
        ("3.7.1", {"compaction-batch-limit", "snapshot-catchup-entries"}),
    ],
)
def test_small_settings_have_only_flags_that_the_version_knows(version: str, flags: set[str]) -> None:
    """The seed decides their values."""
    first, second = (Etcd(version, {"settings": "small", "seed": 1}).drawn for _ in range(2))
    assert (first.keys() - Etcd.tunable.keys(), first) == (flags, second)


def test_options_of_others_are_left_alone() -> None:
    """etcd ignores the options of the workload."""
    assert Etcd("3.4.23", {"keys": 5, "reads": "serializable"}).version == "3.4.23"


def test_grpc_is_loaded_only_by_who_talks_to_etcd() -> None:
    """`kingslayer systems` works without loading grpc."""
    code = "import sys, kingslayer.clusters.systems.etcd; sys.exit('grpc' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("panic: runtime error: index out of range", "panic"),
        ('{"level":"panic","msg":"failed to save snapshot","error":"wal: crc mismatch"}', "panic"),
        ("panic: failed to save snapshot", None),
        ("fatal error: concurrent map writes", "panic"),
        ('{"level":"panic","ts":"…","caller":"mvcc/kvstore.go:1","msg":"failed to put a key"}', "panic"),
        ('{"level":"fatal","ts":"…","msg":"failed to purge wal file"}', "fatal error"),
        ('{"level":"warn","ts":"…","msg":"alarm raised","alarm":"CORRUPT","from":"1"}', "corruption"),
        ('{"level":"info","ts":"…","msg":"starting an etcd server","initial-corrupt-check":false}', None),
        ('{"level":"warn","ts":"…","msg":"lost TCP streaming connection with remote peer"}', None),
        ('{"level":"info","ts":"…","msg":"repaired WAL file","path":"0.wal"}', None),
        ('{"level":"info","ts":"…","msg":"value is {\\"level\\": fatal}"}', None),
    ],
)
def test_lines_that_no_log_of_etcd_may_have(line: str, found: str | None) -> None:
    """Panics, fatal errors and corruption are found, and no similar line."""
    names = [name for name, pattern in Etcd.log_patterns.items() if re.search(pattern, line)]
    assert names == ([] if found is None else [found])


@pytest.mark.parametrize(
    "reason",
    [
        "no space left on device",
        "read-only file system",
        "input/output error",
        "too many open files",
        "cannot allocate memory",
        "runtime: out of memory",
        "runtime: failed to create new OS thread (newosproc)",
        "bind: address already in use",
        "error validating peerURLs",
    ],
)
def test_an_end_that_is_not_the_servers_fault(reason: str) -> None:
    """A fault, a full disk or a lack of memory may end a server."""
    for line in (f"panic: {reason}", f"fatal error: {reason}", f'{{"level":"fatal","error":"{reason}"}}'):
        assert not any(re.search(pattern, line) for pattern in Etcd.log_patterns.values())
