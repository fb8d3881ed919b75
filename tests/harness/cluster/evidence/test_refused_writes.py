"""Only a write that Docker's view of the host has refused puts a run in doubt."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kingslayer.clusters.packages.project import Project
from kingslayer.harness.cluster.evidence import refused_writes


@pytest.mark.parametrize(
    ("backend", "family", "line", "is_doubted"),
    [
        ("docker", "kill", "Read-only file system (os error 30)", True),
        ("docker", "disk", "open /project/state: read-only file system", True),
        ("docker", "disk", "Read-only file system (os error 30)", False),
        ("docker", "power", "Read-only file system (os error 30)", False),
        ("docker", "crash-point", "Read-only file system (os error 30)", False),
        ("docker", "kill", "open /node/state: read-only file system", False),
        ("docker", "kill", "open /project/state: no such file", False),
        ("netns", "kill", "open /project/state: read-only file system", False),
    ],
)
def test_a_fault_of_the_disk_raises_no_doubt(backend, family, line, is_doubted):
    cluster = SimpleNamespace(
        backend=SimpleNamespace(name=backend, project=Project(Path("/project"))),
        nodes={"n1": SimpleNamespace(folder="/node")},
    )
    recorder = Mock()
    refused_writes.record(cluster, Mock(logs=lambda: {"n1": {"server.log": line}}), recorder, [family])
    assert recorder.record.called is is_doubted
