"""An operator's steps, as the nemesis performs them."""

import pytest

from kingslayer.history.op import Call
from tests.nemesis.families.test_membership import Changing, on_cluster


class Operated(Changing):
    def follow(self, nodes, members):
        pass

    async def reconfigure(self, node, options):
        pass


@pytest.mark.parametrize(("options", "restarts"), [({}, 0), ({"cache": "off"}, 1)])
def test_a_running_server_restarts_only_for_new_options(options, restarts):
    async def story(cluster, nemesis, system):
        before = cluster.nodes["n2"].starts
        await nemesis.invoke(Call("inject", 0, {"kind": "operate", "step": "up", "nodes": ["n2"], "options": options}))
        assert cluster.nodes["n2"].starts == before + restarts
        assert await nemesis.heal_all() == []

    on_cluster(story, Operated)
