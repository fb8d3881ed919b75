"""Faults at points: the names of sites, the order in which they are hit, and the words of the report."""

from __future__ import annotations

import selectors

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import Site
from kingslayer.clusters.agent import seccomp
from kingslayer.clusters.agent.file_points import site_of
from kingslayer.clusters.agent.points import Trap
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.rhythms import Rhythms
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import family, parts_for
from kingslayer.nemesis.points import WaitPhase, awaited, causes_of_unhit, stages
from kingslayer.nemesis.schedule.run_plan import check_points, plan_run
from kingslayer.options.config import RunConfig
from kingslayer.reports.faults import fault_text


@pytest.mark.parametrize(
    ("path", "file"),
    [
        ("/node/wal/0000000000000001-00000000000a0000.wal", "wal/*.wal"),
        ("/node/snap/db.tmp.8817 (deleted)", "snap/db.tmp.*"),
        ("/node", "."),
        ("/node/.kingslayer-image/merged/data/dump.rdb", "data/dump.rdb"),
        ("/node/.kingslayer-test", ""),
        ("/node.logs/server.log", ""),
    ],
)
def test_a_site_is_the_same_for_all_files_of_a_kind(path, file):
    """Numbers do not tell sites apart, and only the server's files in its folder are sites."""
    assert site_of("fsync", path, "/node/") == (file and f"fsync of {file}")


def test_rare_sites_come_first_and_steady_ones_in_turn():
    """A fault waits for a rare site that has not had its turn, then for the least hit and rarest steady one."""
    sites = {
        "rare": Site(2, 0, 0),
        "rare, and hit": Site(2, 0, 1, frozenset({"kill"})),
        "rare, and hit in another way": Site(2, 0, 1, frozenset({"delay"})),
        "often": Site(900, 90, 0),
        "seldom": Site(30, 3, 0),
        "seldom, and hit": Site(20, 2, 1),
    }
    rare, steady, last = stages(sites, "kill", 8, "")
    assert sites.keys() - set(rare.but) == {"rare", "rare, and hit in another way"}
    assert (steady.site, steady.nth, last) == ("seldom", 3, WaitPhase(1.0))
    rare, steady, _ = stages({"rare": Site(2, 0, 0), "often, but not now": Site(900, 0, 0)}, "kill", 8, "")
    assert (rare.but, steady.site, steady.nth) == (("often, but not now",), "often, but not now", 8)


def test_a_crash_waits_once_for_each_site_of_a_repeated_work():
    """Renames come first. A delay does not use up the turn of a site, and waits for none."""
    sites = {
        "write of log": Site(900, 90, 0),
        "fsync of snapshot": Site(2, 0, 0, period_s=4),
        "rename of snapshot": Site(2, 0, 1, frozenset({"delay"}), period_s=4),
        "truncate of hourly": Site(2, 0, 0, period_s=3600),
    }
    assert (awaited(sites, "delay", ""), awaited(sites, "tear", "")) == (None, None)
    order = []
    while turn := awaited(sites, "power", ""):
        order.append(site := turn.site)
        sites[site] = replace(sites[site], actions=frozenset({"kill"}))
    assert order == ["rename of snapshot", "fsync of snapshot"]


def test_crashes_sweep_both_sides_of_each_call_of_a_repeated_work():
    """The sweep includes the later calls at one site, and then awaits nothing more."""
    site, turns = Site(6, 0, 0, period_s=1, per_period=3), []
    while turn := awaited({"fsync of snapshot": site}, "kill", "", (True, False)):
        turns.append((turn.nth, turn.is_after))
        site = replace(site, hits=site.hits + 1, actions=site.actions | {"kill-after" if turn.is_after else "kill"})
    assert sorted(turns) == [(nth, is_after) for nth in (1, 2, 3) for is_after in (False, True)]


def test_no_crash_waits_long_while_frequent_snapshots_have_spared_sites():
    """Those cost no wait."""
    sites = {"rename of snapshot": Site(300, 1, 1, frozenset({"kill"})), "truncate of db": Site(3, 0, 0, period_s=8)}
    assert awaited(sites | {"fsync of snapshot": Site(300, 1, 0)}, "kill", "") is None
    assert awaited(sites, "kill", "").site == "truncate of db"


def test_a_rhythm_is_the_time_between_pieces_of_work():
    """A rhythm takes two pieces, and is forgotten when the next one is long overdue."""
    rhythms, periods = Rhythms(), []
    for now_s in (10, 10.25, 14.25, 14.5):
        rhythms.note("site", now_s)
        periods.append(rhythms.period_s("site", now_s))
    assert periods == [0, 0, 4, 4]
    assert rhythms.visits("site") == 2
    assert (rhythms.period_s("site", 26), rhythms.period_s("site", 27), rhythms.period_s("other", 27)) == (4, 0, 0)


def test_disks_are_used_where_the_backend_has_them():
    """Without loop devices there are still crash points."""
    assert parts_for(["crash-point"], lacks=()) == {"file_points", "disk"}
    assert parts_for(["crash-point"], lacks={"disk"}) == {"file_points"}


def test_crashes_at_renames_are_repeated_first_and_only_for_unhit_sites():
    sites = {
        "create of rescue": Site(2, 0, 0, follows=frozenset({"fsync of .", "rename of snapshot"})),
        "unlink of draft": Site(2, 0, 1, follows=frozenset({"write of draft"})),
    }
    assert causes_of_unhit(sites) == ["rename of snapshot", "fsync of ."]


@pytest.mark.parametrize(
    "wrong", [{"pattern": "("}, {"nth": 0}, {"hold_ms": 9000}, {"action": "melt"}, {"killed_at": "fsync of ."}]
)
def test_wrong_parameters_are_refused(wrong):
    """The message names the parameter."""
    with pytest.raises(UsageError, match=next(iter(wrong))):
        family("crash-point").check({"target": "one", "nodes": ["n1"], "action": "kill"} | wrong, ["n1"])


def test_the_option_points_is_the_pattern_of_faults_at_points(wording):
    """`points` changes nothing else in the plan. It is refused without such a fault, or if it is no valid pattern."""
    config = RunConfig(system="etcd", nemesis=("kill", "function-point"), points="raft")
    limited, plain = plan_run(config).steps, plan_run(replace(config, points="")).steps
    for step, before in zip(limited, plain, strict=True):
        assert step.params == before.params | ({} if step.kind == "kill" else {"pattern": "raft"})
    for wrong, fact in (({"nemesis": ("kill",)}, "--points"), ({"points": "("}, "regular expression")):
        with wording.raises(UsageError, fact):
            check_points(replace(config, **wrong))
    assert not plan_run(replace(config, nemesis=())).steps  # as `shrink` tries it


def test_a_kernel_without_user_notification_is_refused(monkeypatch):
    """The node says so when it is set up."""
    monkeypatch.setattr(seccomp, "seccomp", lambda *_: -1)
    with pytest.raises(AgentRefusal, match="seccomp"):
        seccomp.Seccomp(selectors.PollSelector())


def test_the_report_says_what_happened_where(wording):
    """Nodes that were hit alike share a sentence."""
    flush = {"site": "fdatasync of member/wal", "nth": 14, "action": "kill"}
    torn = {"site": "write of db", "nth": 1, "action": "tear", "torn": [512, 900]}
    params = {"nth": 14, "during": "start", "hits": {"n1": flush, "n2": flush, "n3": torn}}
    wording(
        fault_text(FaultWindow(0, "crash-point", params, 0)),
        "crash-point",
        "n1 n2",
        "fdatasync",
        "member/wal",
        14,
        "n3",
        "write",
        "db",
        512,
        900,
        "start",
    )
    params = {"hits": {"n1": flush}, "evidence": {"paused_s": 7.5}}
    wording(fault_text(FaultWindow(0, "lag", params, 0)), "member/wal", "7.5")


def test_a_trap_counts_from_the_first_unusual_site():
    """Usual sites count again after each new unusual one, so that a sweep reaches the calls between those."""
    visits = ["log", "db", "new", "log", "log", "new", "rename", "log", "db"]

    def springs_at(nth, site=""):
        trap = Trap("kill", 0, nth, site, [], ["log", "db"])
        for at, each in enumerate(visits):
            trap.note(each)
            if trap.is_set_at(each) and trap.springs(each):
                return at
        return None

    assert [springs_at(nth) for nth in range(1, 7)] == [2, 3, 6, 7, 8, None]
    assert springs_at(3, "log") == 7


@pytest.mark.parametrize("wrong", [{"nodes": ["n1", "n2"]}, {"during": "start"}, {"behind_s": -1}])
def test_wrong_parameters_of_a_lag_are_refused(wrong):
    """One running server lags."""
    right, nodes = {"target": "one", "nodes": ["n1"], "action": "kill"}, ["n1", "n2", "n3"]
    family("lag").check(right, nodes)
    with pytest.raises(UsageError, match=next(iter(wrong))):
        family("lag").check(right | wrong, nodes)
