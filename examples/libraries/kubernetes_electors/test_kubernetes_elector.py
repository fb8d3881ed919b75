"""The elector of `kubernetes`, the official client, when the link of its leader goes silent."""

import pytest
from kubernetes import config
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

from kingslayer import Workers


class Elector:
    def __init__(self, server, worker, address):
        config.load_kube_config_from_dict(server.config(address))
        self.lock = LeaseLock("official", "default", worker)

    def campaign(self, started, stopped):  # the lease lasts 4 s, a renewal may take 2 s, and one is tried every second
        leaderelection.LeaderElection(electionconfig.Config(self.lock, 4, 2, 1, started, stopped)).run()


@pytest.mark.finds("two leaders at once")
def test_one_leader(kube_apiserver):
    """A leader that cannot renew its lease stops before another one starts."""
    run = {"server": kube_apiserver.address, "faults": "silence", "count": 2, "processes": True, "time_limit": 13}
    Workers(lambda *args: Elector(kube_apiserver, *args), timeout=4, deadline=2, **run).check_leader()
