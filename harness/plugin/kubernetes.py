"""The fixture `kube_apiserver`: one API server of Kubernetes for the tests of a session."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kingslayer.api.errors import HarnessError
from kingslayer.clusters.systems.kubernetes import Kubernetes
from kingslayer.clusters.systems.kubernetes.local import ApiServer, api_server
from kingslayer.harness.cluster.registry import split_system
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.downloads import Downloads


def serve(config: pytest.Config, folder: Path) -> Iterator[ApiServer]:
    """Start a Kubernetes API server in `folder`, and yield it.

    With `--cluster-system=kubernetes`, the server has the version or binary that the session's options select.
    """
    __tracebackhide__ = True
    Downloads.show()
    name, version = split_system(options.system(config))
    system_options = {}
    if name == Kubernetes.name:
        system_options["binary"] = options.value(config, "--cluster-binary")
    else:
        version = ""  # it is the version of another system

    with ExitStack() as stack:
        try:
            server = stack.enter_context(api_server(folder, Kubernetes(version, system_options)))
        except HarnessError as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None
        yield server
