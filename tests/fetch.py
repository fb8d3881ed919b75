"""Fetches the servers and builds the images that the gate needs, because its tests may not.

With the names of systems as arguments, it fetches only those.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys

from kingslayer import HarnessError
from kingslayer.clusters.backends.docker import DockerBackend
from kingslayer.clusters.packages import images
from kingslayer.clusters.packages.sources import SourceError
from kingslayer.harness.cluster.registry import make_system, split_system
from tests.addons.ssh import ssh_hosts
from tests.support.real import probe_image, web_containers
from tests.versions import KEPT

SYSTEMS = ("etcd", "etcd:3.4.23", "zookeeper", "consul", "nats", "redis", "coordinator")


def main(names: list[str]) -> int:
    """Fetch what is missing. A source that does not answer is an error in CI; elsewhere the other tests still run."""
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    os.environ.setdefault("KINGSLAYER_DEFAULT_VERSIONS", KEPT)  # as in tests/conftest.py
    steps = [lambda name=name: asyncio.run(make_system(*split_system(name), {}).install()) for name in names or SYSTEMS]
    if DockerBackend("0").probe() is None:
        steps += [images.ensure] if names else [images.ensure, ssh_hosts.ensure_image, web_containers.ensure_image]
        steps += [] if names else [probe_image.ensure_images, probe_image.compose_2]
    failed = False
    for step in steps:
        try:
            step()
        except (HarnessError, SourceError) as error:
            print(f"error: {error}", file=sys.stderr)
            failed = True
    return int(failed and bool(os.environ.get("CI")))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
