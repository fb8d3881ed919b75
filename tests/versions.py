"""The servers of the gate. Debian's stable releases keep these versions; its unstable suite drops the newest ones."""

KEPT = "etcd:3.5.16,zookeeper:3.9.3"
"""The gate's value of KINGSLAYER_DEFAULT_VERSIONS."""
