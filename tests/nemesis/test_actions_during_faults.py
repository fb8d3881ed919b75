"""Admin actions overlap with other faults, and the suite uses them."""

from __future__ import annotations

import pytest

from tests import inner
from tests.clusters.systems.described.test_described import SMALL, write
from tests.support.real.judged import COMMAND, judged, latest, scheduled
from tests.support.real.own_cache import environment
from tests.support.real.stand_in import ADMIN, NO_CAS, description

pytestmark = [pytest.mark.real, pytest.mark.netns]


def admin(action, node, start_s):
    params = {"target": "one", "nodes": [node], "actions": [action], "shares": ["servers", "links"]}
    return {"kind": "admin", "start_s": start_s, "stop_s": start_s + 0.4, "params": params}


def test_an_action_may_fail_during_other_faults(tmp_path):
    """The history tells the one that succeeded from the one that was sent to a dead node.

    An action that was not confirmed is no verified fault, and the verdict names it.
    """
    span = {"start_s": 0.5, "stop_s": 3.5}
    cut = {"kind": "partition", "params": {"shape": "one", "order": ["n3", "n1", "n2"]}} | span
    kill = {"kind": "kill", "params": {"target": "one", "nodes": ["n2"]}} | span
    steps = admin("snapshot", "n1", 1), admin("snapshot", "n2", 2), admin("compact", "n1", 2.8)
    system = description(NO_CAS + ADMIN.replace("move-leader =", 'compact = { command = "false" }\nmove-leader ='))
    faults = scheduled(tmp_path, cut, kill, *steps)
    run = judged(
        tmp_path, write(tmp_path, system), *faults, *SMALL, limit_s=4, shows=lambda summary: len(summary["faults"]) == 5
    )
    assert [fault["verified"] for fault in run.summary["faults"]] == [True, True, True, False, False]
    actions = [fault for fault in latest(tmp_path).history().faults if fault.kind == "admin"]
    assert ["unconfirmed" in fault.params["evidence"] for fault in actions] == [False, True, True]
    gaps = [check for check in run.summary["checks"] if check["name"] == "faults" and check["result"] != "passed"]
    assert ["compact" in gap["why"] for gap in gaps] == [False, True]


def test_the_suite_uses_the_actions_that_a_server_has(tmp_path):
    """The suite skips the transfer without `move-leader`, and the sleeping thread if the server is not in Go."""
    path = write(tmp_path, description(NO_CAS + ADMIN.replace("move-leader =", "# ")))

    def suite(*words):
        argv = [COMMAND.with_name("pytest"), "--cluster=3", "--cluster-backend=netns", "--cluster-seed=1", *words]
        return inner.run(argv, cwd=tmp_path, env=environment(tmp_path, path), capture_output=True, text=True).stdout

    plan = suite("--setup-plan", "-k", "admin-during-partition-register")
    assert "test_scenario[admin-during-partition-register]" in plan
    assert "skipped" not in plan
    said = suite("-k", "transfer-to or thread-sleeps")
    assert all(fact in said for fact in ("2 skipped", "move-leader", "Go program")), said
