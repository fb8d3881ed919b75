"""Descriptions of servers that only elect a leader. Other tests run such clusters."""

from __future__ import annotations

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster.planning.workload_choice import fitting_workloads
from kingslayer.nemesis import FAMILIES
from tests.clusters.systems.described.described import described

SERVER = '[server]\nstart = "sleep 1"\n'
LINES = "leader_lines = ['elected']\n"


@pytest.mark.parametrize(
    "text",
    [
        LINES,
        '[status]\nrequest = "GET :1/"\nrole = "/role"',
        '[status]\n[client]\nprogram = "true"\nfacets = ["leadership"]',
    ],
)
def test_a_server_without_clients_gets_the_workload_leadership(text, tmp_path):
    """The faults that need clients are left out."""
    system = described(tmp_path, SERVER + text)
    assert fitting_workloads(system) == ["leadership"]
    of_clients = {name for name, family in FAMILIES.items() if family.needs_relays or family.needs_client_processes}
    assert system.info.not_in_all.keys() == of_clients | {"access"}


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        (f"{SERVER}ready = 1", ["[client]", "leader_lines"]),
        (f"exclusive_s = 2\n{SERVER}{LINES}", ["exclusive_s", "follower_lines"]),
        (f"exclusive_s = 0\n{SERVER}{LINES}", ["exclusive_s"]),
        (f"{SERVER}ready = 1\nfollower_lines = ['x']", ["follower_lines", "leader_lines"]),
    ],
)
def test_a_description_that_cannot_tell_roles_is_refused(text, facts, tmp_path, wording):
    """The message names the keys."""
    with wording.raises(UsageError, "kingslayer.toml", *facts):
        described(tmp_path, text)
