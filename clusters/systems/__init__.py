"""The systems that can be tested: one folder each, and its name in this list."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

SYSTEMS: Final[Mapping[str, str]] = {
    "etcd": "kingslayer.clusters.systems.etcd:Etcd",
    "zookeeper": "kingslayer.clusters.systems.zookeeper:ZooKeeper",
    "nats": "kingslayer.clusters.systems.nats:Nats",
    "redis": "kingslayer.clusters.systems.redis:Redis",
    "redlock": "kingslayer.clusters.systems.redlock:Redlock",
    "consul": "kingslayer.clusters.systems.consul:Consul",
    "kubernetes": "kingslayer.clusters.systems.kubernetes:Kubernetes",
    "coordinator": "kingslayer.clusters.systems.coordinator.system:Coordinator",
    "memory": "kingslayer.clusters.systems.memory:Memory",
    "noop": "kingslayer.clusters.systems.noop:Noop",
}
"""By the name that people type, the module and class of a system. It is imported when it is used."""
