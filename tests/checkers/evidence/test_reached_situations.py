"""Each situation is counted on a fixed history, and not on any twin that lacks one of its parts."""

import itertools

import pytest

from kingslayer.history.op import GUESS, NEMESIS, RUN
from kingslayer.promises import restart_situations, situation, situations
from kingslayer.promises.cluster import TAKEOVERS
from tests.checkers.histories import NO_CALL, Did, history, status

NODES = ["n1", "n2", "n3"]
NUMBERS = itertools.count()


def fault(kind, begin, end, effects=(), healed=None, **params):
    number = next(NUMBERS)
    value = {"kind": kind, "effects": [*effects], **params}
    ended = {"kind": kind, "effects": [*effects], "evidence": healed or {}}
    return [
        Did("inject", number, value, "ok", value, begin, begin, NEMESIS),
        Did("heal", number, {"kind": kind}, "ok", ended, end, end, NEMESIS),
    ]


def cut_off(node, begin, end):
    unheard = {other: [node] for other in NODES} | {node: [other for other in NODES if other != node]}
    return fault("partition", begin, end, ["cuts-links"], unheard=unheard)


def kill(at, *nodes):
    return fault("kill", at, at + 0.2, ["restarts", "kills"], nodes=[*nodes])


def leads(node, at):
    return status(node, at, at, "leader", int(at) + 1)


def asked(f, key, node, at, **answer):
    return Did(f, key, None, "ok", answer, at, at + 0.05, node=node)


def with_write(partition):
    inject = partition[0]
    wait = Did("await", inject.key, {}, "ok", {"served": True}, inject.end + 1, inject.end + 1, NEMESIS)
    return [partition, wait]


FAILOVER = [leads("n1", 0), cut_off("n1", 2, 9), leads("n2", 3), asked("try_acquire", "l", "n2", 6)]
HELD = asked("try_acquire", "l", "n1", 1)
LAST_CHANGE = asked("try_acquire", "l", "n1", 1.9)
AT_ONCE = asked("is_held", "l", "n2", 2.9)
BIG = f"big1-key-{3 << 20}"
GROWTH = [fault("grow", 3, 4), asked("try_acquire", BIG, "n1", 3, ttl_s=30)]
RIVAL = asked("try_acquire", BIG, "n3", 10)._replace(kind="fail")
FAILED_WRITES = fault("crash-point", 2, 5, ["restarts", "fails-calls"], hits={n: {"action": "fail"} for n in NODES})
HISTORIES = {
    TAKEOVERS: FAILOVER,
    situations.stale_leader_asked.name: [*FAILOVER, HELD, asked("extend", "l", "n1", 7)._replace(kind="info")],
    situations.leads_again.name: [*FAILOVER, leads("n1", 12)],
    situations.holders_at_successor.name: [
        *FAILOVER,
        HELD,
        asked("release", "l", "n2", 4, held=True),
        asked("extend", "l", "n2", 7, held=False),
    ],
    situations.skewed_failovers.name: [*FAILOVER, fault("clock", 1, 10, ["skews-clocks"], nodes=["n1"])],
    situations.slow_successor_asked.name: [
        *FAILOVER,
        fault("disk", 1, 10, ["slows-disk"]),
        LAST_CHANGE,
        AT_ONCE,
    ],
    situations.majorities_in_turn.name: [*with_write(cut_off("n1", 1, 4.1)), *with_write(cut_off("n2", 4, 8))],
    situations.large_catch_ups.name: [cut_off("n3", 2, 5), *GROWTH, kill(6, "n3"), leads("n3", 9), RIVAL],
    situations.large_restarts.name: [*GROWTH, kill(6, *NODES), RIVAL],
    situations.recovered_disks.name: [FAILED_WRITES, GROWTH[1]._replace(begin=3.5, end=3.6), RIVAL],
    situations.interrupted_changes.name: [cut_off("n1", 1, 4), fault("membership", 2, 5)],
    situations.removed_nodes_running.name: [
        fault("membership", 2, 5, runs_on=True, evidence={"states": {"n1": "running"}})
    ],
    situations.returned_pods.name: [
        fault("move", 2, 5, ["restarts", "kills"], {"restarted": ["n1"]}, nodes=["n1"]),
        fault("dns", 2, 7, nodes=["n1"]),
        asked("try_acquire", "l", "n2", 4),
        asked("is_held", "l", "n1", 8),
    ],
    situations.crashes_in_writes.name: [fault("crash-point", 2, 5, ["restarts"], hits={"n1": {}})],
}


def counts(parts):
    run = situation.RunFacts(history(parts), NODES, ["try_acquire"])
    return situation.counts(situations.ROWS, run) | ({TAKEOVERS: len(run.takeovers)} if run.takeovers else {})


@pytest.mark.parametrize("name", [TAKEOVERS, *(situation.name for situation in situations.ROWS)])
def test_a_situation_needs_each_of_its_parts(name):
    """A fault alone reaches nothing that needs the cluster's answers."""
    parts = HISTORIES[name]
    assert counts(parts)[name] == 1
    for missing in range(len(parts)):
        assert name not in counts(parts[:missing] + parts[missing + 1 :]), parts[missing]


def restart(ending, at, nodes=NODES):
    action = {"action": "stop"} if ending is restart_situations.STOP else {}
    return fault(ending.family, at, at + 0.2, ["restarts"], nodes=nodes, **action)


@pytest.mark.parametrize(
    ("first", "second"), restart_situations.BY_ENDINGS, ids=[row.name for row in restart_situations.ROWS]
)
def test_a_pair_of_restarts_needs_a_question_about_a_change_from_between_them(first, second):
    def pairs(*parts):
        return situation.counts(restart_situations.ROWS, situation.RunFacts(history(parts), NODES, ["try_acquire"]))

    change = asked("try_acquire", "l", "n1", 3)
    question = asked("is_held", "l", "n1", 7)
    parts = [restart(first, 2), change, restart(second, 5), question]
    assert pairs(*parts) == {restart_situations.BY_ENDINGS[first, second].name: 1}
    for missing in range(len(parts)):
        assert not pairs(*parts[:missing], *parts[missing + 1 :])
    assert not pairs(restart(first, 2), HELD, restart(second, 5), question)
    assert not pairs(restart(first, 2), change, restart(second, 5, ["n1"]), question)


def test_an_election_after_a_restart_is_no_failover():
    """A cluster that never fails over also elects a leader when it starts."""
    assert TAKEOVERS not in counts([*FAILOVER, kill(2.1, *NODES)])


def test_a_change_of_leader_while_a_follower_is_away_is_no_failover():
    parts = [leads("n1", 0), cut_off("n3", 2, 9), leads("n2", 3), asked("try_acquire", "l", "n2", 6)]
    assert TAKEOVERS not in counts(parts)


def test_the_first_failover_counts_without_statuses():
    """The first leader is then the only node that has served."""
    guess = Did(GUESS, None, {}, "info", None, NO_CALL, 3, RUN, "n2")
    assert counts([HELD, cut_off("n1", 2, 9), guess, asked("try_acquire", "l", "n2", 6)])[TAKEOVERS] == 1


def test_a_leader_that_has_restarted_brings_no_old_state():
    """It does not count as one that leads again."""
    assert situations.leads_again.name not in counts([*FAILOVER, kill(10, "n1"), leads("n1", 12)])


@pytest.mark.parametrize(
    "parts",
    [
        pytest.param([*GROWTH, kill(6, "n3"), RIVAL], id="others keep the data"),
        pytest.param([*GROWTH, kill(6, *NODES), RIVAL._replace(begin=40, end=41)], id="the hold has expired"),
        pytest.param([*GROWTH, asked("release", BIG, "n1", 5), kill(6, *NODES), RIVAL], id="it was released"),
        pytest.param([*GROWTH, kill(6, *NODES), RIVAL._replace(kind="info")], id="the rival got no answer"),
        pytest.param(
            [GROWTH[0], GROWTH[1]._replace(key="big1-key-9"), kill(6, *NODES), RIVAL._replace(key="big1-key-9")],
            id="the state is small",
        ),
    ],
)
def test_a_large_restart_needs_an_answer_that_came_from_the_disk(parts):
    assert situations.large_restarts.name not in counts(parts)


def test_a_fault_that_no_server_has_felt_reaches_nothing():
    slow_disk = fault("disk", 1, 10, ["slows-disk"], healed={"is_unfelt": True})
    assert situations.slow_successor_asked.name not in counts([*FAILOVER, slow_disk, LAST_CHANGE, AT_ONCE])


@pytest.mark.parametrize(
    "requests",
    [
        pytest.param([HELD, AT_ONCE], id="the successor has long applied the change"),
        pytest.param([LAST_CHANGE._replace(begin=2.01, end=2.05), AT_ONCE], id="the change came after the cut"),
        pytest.param([LAST_CHANGE, AT_ONCE._replace(key="other")], id="about another key"),
        pytest.param([LAST_CHANGE, AT_ONCE._replace(kind="info")], id="it gives no answer"),
        pytest.param([LAST_CHANGE, AT_ONCE._replace(f="try_acquire")], id="the request goes through its log"),
        pytest.param([LAST_CHANGE, AT_ONCE._replace(node="n3")], id="another node is asked"),
    ],
)
def test_a_slow_successor_must_answer_about_its_backlog(requests):
    slow_disk = fault("disk", 1, 10, ["slows-disk"])
    assert situations.slow_successor_asked.name not in counts([*FAILOVER, slow_disk, *requests])


def with_part(situation, position, part):
    parts = [*HISTORIES[situation.name]]
    parts[position] = part
    return situation.name in counts(parts)


@pytest.mark.parametrize(
    ("answer", "is_counted"),
    [
        (asked("read", "l", "n2", 6)._replace(answer=None), True),
        (asked("read", "l", "n2", 6, value=1), False),
        (asked("try_acquire", "l", "n2", 6)._replace(kind="fail"), False),
        (asked("is_held", "l", "n2", 6)._replace(answer=None), False),
    ],
)
def test_only_an_ended_hold_makes_the_old_leader_stale(answer, is_counted):
    serves = asked("try_acquire", "other", "n2", 5)
    assert with_part(situations.stale_leader_asked, 3, [serves, answer]) is is_counted


def test_a_hold_that_was_refused_is_no_old_hold():
    assert not with_part(situations.stale_leader_asked, 4, HELD._replace(kind="fail"))


@pytest.mark.parametrize(("kind", "is_counted"), [("ok", False), ("info", False), ("fail", True)])
def test_a_former_holder_must_be_refused(kind, is_counted):
    renewal = asked("extend", "l", "n2", 7, held=True)._replace(kind=kind)
    assert with_part(situations.holders_at_successor, -1, renewal) is is_counted


def test_a_catch_up_is_not_interrupted_by_the_kill_of_another_node():
    assert not with_part(situations.large_catch_ups, 3, kill(6, "n2"))


def test_an_item_from_before_a_growth_is_no_part_of_it():
    assert not with_part(situations.large_restarts, 1, GROWTH[1]._replace(begin=1, end=1.1))
