"""These tests get their servers as those of tests/contract do."""

from tests.contract.conftest import coordinator, etcd, key

__all__ = ["coordinator", "etcd", "key"]
