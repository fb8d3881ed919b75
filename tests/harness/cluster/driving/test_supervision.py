"""Which servers the supervisor of a run starts again."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from kingslayer.api.nodes import ServerEnd
from kingslayer.api.system_info import SystemInfo
from kingslayer.harness.cluster.driving.supervision import supervisor_of

NOW_NS = 1000


@pytest.mark.parametrize(("ago_ns", "code", "starts"), [(NOW_NS + 1, 0, 0), (NOW_NS + 1, 1, 1), (NOW_NS - 1, 0, 1)])
def test_a_start_script_that_ended_during_the_boot_keeps_its_daemon(ago_ns, code, starts):
    """Its node looks dead. A start would kill the daemon, and the script's next exit would count as a crash."""
    node = SimpleNamespace(state=AsyncMock(return_value="dead"), ends=AsyncMock(return_value=[ServerEnd(ago_ns, code)]))
    cluster = SimpleNamespace(info=SystemInfo(), nodes={"n1": node}, serving=["n1"], restart=AsyncMock())
    faults = SimpleNamespace(is_in_charge_of=lambda _: False)
    supervisor = supervisor_of(cluster, faults, Mock(now_ns=lambda: NOW_NS), own_crash="", end_faults=Mock())

    asyncio.run(supervisor.revive(["n1"]))
    assert cluster.restart.await_count == starts
