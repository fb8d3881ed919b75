"""The elector of `kubernetes-asyncio`, when the link of its leader goes silent."""

import pytest
from kubernetes_asyncio import config
from kubernetes_asyncio.leaderelection import electionconfig, leaderelection
from kubernetes_asyncio.leaderelection.resourcelock.leaselock import LeaseLock

from kingslayer import Workers


@pytest.mark.finds("two leaders at once")
def test_one_leader(kube_apiserver):
    """A leader that cannot renew its lease of 4 s within 2 s stops before another one starts."""

    class Elector:
        def __init__(self, worker, address):
            self.worker = worker
            self.kubeconfig = kube_apiserver.config(address)

        async def campaign(self, started, stopped):
            async with await config.new_client_from_config_dict(self.kubeconfig) as api:
                lock = LeaseLock("asyncio", "default", self.worker, api)
                await leaderelection.LeaderElection(electionconfig.Config(lock, 4, 2, 1, started, stopped)).run()

    run = {"server": kube_apiserver.address, "faults": "silence", "count": 2, "time_limit": 13}
    Workers(Elector, timeout=4, deadline=2, **run).check_leader()
