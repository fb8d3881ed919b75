"""These tests get their servers as those of tests/clusters/systems do."""

from tests.clusters.systems.conftest import coordinator, etcd, key

__all__ = ["coordinator", "etcd", "key"]
