"""Each situation is counted on a fixed history, and not on any twin that lacks one of its parts."""

import itertools

import pytest

from kingslayer.checkers.evidence.situations import SituationReader
from kingslayer.history.op import GUESS, NEMESIS, RUN
from kingslayer.promises import situations
from kingslayer.promises.cluster import TAKEOVERS
from tests.unit.checkers.histories import NO_CALL, Did, history, status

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
GROWTH = fault("grow", 3, 4, healed={"bytes": 3 << 20})
HISTORIES = {
    TAKEOVERS: FAILOVER,
    situations.STALE_LEADER.name: [*FAILOVER, HELD, asked("extend", "l", "n1", 7)._replace(kind="info")],
    situations.LEADS_AGAIN.name: [*FAILOVER, leads("n1", 12)],
    situations.HOLDERS_GO_ON.name: [
        *FAILOVER,
        HELD,
        asked("release", "l", "n2", 4, held=True),
        asked("extend", "l", "n2", 7, held=False),
    ],
    situations.CLOCKS_DIFFER.name: [*FAILOVER, fault("clock", 1, 10, ["skews-clocks"], nodes=["n1"])],
    situations.EARLY_QUESTION.name: [*FAILOVER, fault("disk", 1, 10, ["slows-disk"]), asked("is_held", "l", "n2", 2.9)],
    situations.BARE_MAJORITIES.name: [*with_write(cut_off("n1", 1, 4.1)), *with_write(cut_off("n2", 4, 8))],
    situations.LARGE_CATCH_UP.name: [cut_off("n3", 2, 5), GROWTH, kill(6, "n3"), leads("n3", 9)],
    situations.LARGE_RESTART.name: [GROWTH, kill(6, "n1")],
    situations.DISK_RECOVERS.name: [fault("disk", 1, 2, healed={"survivors": ["n2"]}), kill(3, "n2")],
    situations.INTERRUPTED_CHANGE.name: [cut_off("n1", 1, 4), fault("membership", 2, 5)],
    situations.RUNS_ON.name: [fault("membership", 2, 5, runs_on=True, evidence={"states": {"n1": "running"}})],
    situations.RARE_WRITE.name: [fault("crash-point", 2, 5, ["restarts"], hits={"n1": {}})],
}


def counts(parts):
    return SituationReader(history(parts), NODES, ["try_acquire"]).counts()


@pytest.mark.parametrize("name", [TAKEOVERS, *(situation.name for situation in situations.ROWS)])
def test_a_situation_needs_each_of_its_parts(name):
    """A fault alone reaches nothing that needs the cluster's answers."""
    parts = HISTORIES[name]
    assert counts(parts)[name] == 1
    for missing in range(len(parts)):
        assert name not in counts(parts[:missing] + parts[missing + 1 :]), parts[missing]


def test_an_election_after_a_restart_is_no_failover():
    """A cluster that never fails over also elects a leader when it starts."""
    assert TAKEOVERS not in counts([*FAILOVER, kill(2.1, *NODES)])


def test_the_first_failover_counts_without_statuses():
    """The first leader is then the only node that has served."""
    guess = Did(GUESS, None, {}, "info", None, NO_CALL, 3, RUN, "n2")
    assert counts([HELD, cut_off("n1", 2, 9), guess, asked("try_acquire", "l", "n2", 6)])[TAKEOVERS] == 1


def test_a_leader_that_has_restarted_brings_no_old_state():
    """It does not count as one that leads again."""
    assert situations.LEADS_AGAIN.name not in counts([*FAILOVER, kill(10, "n1"), leads("n1", 12)])
