"""The elector of `kubernetes`, when the leader's work fails. 36.0.3 goes on renewing the lease: its issue 2075."""

import threading

import pytest
from kubernetes import config
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.configmaplock import ConfigMapLock

from kingslayer import Workers


class Elector:
    """The library has no call to resign. A leader can only let its work end with an exception."""

    def __init__(self, server, worker, address):
        config.load_kube_config_from_dict(server.config(address))
        self.lock = ConfigMapLock("work", "default", worker)
        self.has_failed = threading.Event()
        self.resign = self.has_failed.set

    def campaign(self, started, stopped):
        def work():
            started()
            self.has_failed.wait()
            stopped()
            raise RuntimeError("the work has failed")

        leaderelection.LeaderElection(electionconfig.Config(self.lock, 4, 2, 1, work, stopped)).run()


@pytest.mark.finds("stuck", pinned="kubernetes==36.0.3")
def test_failed_work(kube_apiserver):
    """A leader whose work has ended gets a successor."""
    run = {"server": kube_apiserver.address, "count": 2, "processes": True, "time_limit": 13, "patience": 20}
    Workers(lambda *args: Elector(kube_apiserver, *args), timeout=4, deadline=2, **run).check_leader()
