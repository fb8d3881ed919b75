"""The checkers of catch-up, availability and early divergence: fixed histories with their twins, and oracles."""

from itertools import combinations, groupby

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.every_run.availability import Availability
from kingslayer.checkers.every_run.catch_up import CatchUp
from kingslayer.checkers.every_run.divergence import ASKED, LOGGED, Divergence
from tests.checkers.histories import NO_CALL, Did, fault, history, stall

NODES = ["n1", "n2", "n3"]
KILL = fault("kill", 2, 22, ["n3"])
PROMISED = Availability(NODES, ["write"], failover_s=1, is_promised=True)


def kinds(checker, *parts):
    return [anomaly.kind for anomaly in checker.check(history(parts)).anomalies]


def lag(node="n3", **value):
    value = {"at": 3, "target": 9, "for_s": 30, "is_stuck": True} | value
    return Did("catch-up", None, None, "ok", value, NO_CALL, 60, f"catch-up:{node}", node)


@pytest.mark.parametrize(
    ("parts", "found"),
    [
        ([KILL, lag()], ["never caught up"]),
        ([KILL, lag(at=9, is_stuck=False)], []),
        ([KILL, lag(is_stuck=False)], []),
        ([KILL, lag(at=9, is_stuck=False, snapshots=40)], []),
        ([KILL, lag(snapshots=40)], ["snapshot loop"]),
        ([KILL, lag(snapshots=1)], ["never caught up"]),
        ([KILL, lag(), stall(35, 55)], []),
        ([KILL, lag(), stall(5, 25)], ["never caught up"]),
        ([fault("kill", 2, 4, ["n3"], heal="info"), lag()], []),
    ],
)
def test_a_lagging_replica(parts, found):
    """A lagging replica is accused only after the whole bound, on a healed cluster and a machine that ran."""
    assert kinds(CatchUp(), *parts) == found


def test_a_replica_that_is_behind_without_proof_is_undecided():
    """A replica stays undecided until a later wait sees it at the index that it lacked."""
    behind, level = lag(is_stuck=False), lag(at=9, is_stuck=False)._replace(end=61)
    assert [CatchUp().check(history(parts)).status for parts in ([behind], [behind, level])] == ["unknown", "valid"]
    assert CatchUp().check(history([lag(), level])).status == "invalid"


def failing(parts, fails):
    inject, heal = parts
    effects = {"effects": ["fails-calls" if fails else "kills"]}
    return [inject._replace(value=inject.value | effects, answer=inject.value | effects), heal._replace(answer=effects)]


def test_a_malformed_wait_is_refused():
    """A malformed wait is not taken for a replica that has caught up."""
    with pytest.raises(HistoryError):
        kinds(CatchUp(), lag(at="3"))


@given(st.sets(st.sampled_from(NODES)), st.lists(st.tuples(st.sampled_from(NODES), st.booleans(), st.booleans())))
def test_catch_up_agrees_with_its_definition(stuck, faults):
    """A stuck replica is an anomaly unless one of its own system calls failed since its server started."""
    parts = [lag(node) if node in stuck else lag(node, at=9, is_stuck=False) for node in NODES]
    for number, (node, fails, is_before) in enumerate(faults):
        begin = (1 if is_before else 70) + number / 100
        parts += [failing(fault("kill", begin, begin + 0.005, [node], number), fails)]
    last = {node: fails for node, fails, is_before in faults if is_before}  # any later kill restarts the server
    excused = {node for node, fails in last.items() if fails}
    assert bool(kinds(CatchUp(), *parts)) == bool(stuck - excused)


def writes(down=range(2, 22), nodes=("n1", "n2"), kind="fail", error="no quorum"):
    """Return two writes a second on each node. They fail in the seconds of `down`."""
    return [
        Did("write", "k", 1, *((kind, UNSET) if half // 2 in down else ("ok", 1)), at, at + 0.1, None, node, error)
        for half in range(48)
        for at in [half / 2 + 0.1]
        for node in nodes
    ]


def partition(unheard):
    value = {"kind": "partition", "unheard": unheard}
    return [part._replace(value=value, answer=value) for part in KILL]


@pytest.mark.parametrize(
    ("parts", "is_outage"),
    [
        pytest.param([KILL, *writes()], True, id="a follower is dead"),
        pytest.param([KILL, *writes(range(2, 6))], False, id="a few failovers"),
        pytest.param([fault("kill", 2, 22, ["n2", "n3"]), *writes()], False, id="no majority"),
        pytest.param([fault("pause", 2, 22, ["n3"]), *writes()], False, id="no crash"),
        pytest.param([KILL, *writes(range(22))], False, id="no baseline"),
        pytest.param([KILL, *writes(nodes=["n1"])], False, id="n2 was never asked"),
        pytest.param([KILL, *writes(kind="info")], False, id="only timeouts"),
        pytest.param([KILL, *writes(error="no connection")], False, id="the nodes are gone"),
        pytest.param([KILL, *writes(), stall(5, 19)], False, id="the machine stalled"),
        pytest.param([KILL, *writes(), stall(20, 21)], True, id="it stalled after the proof"),
        pytest.param([partition({"n3": ["n1", "n2"], "n1": ["n3"], "n2": ["n3"]}), *writes()], True, id="clean cut"),
        pytest.param([partition({"n3": ["n1"], "n1": ["n3"]}), *writes()], False, id="bridge"),
        pytest.param([partition({"n3": ["n1", "n2"]}), *writes()], False, id="one-way cut"),
    ],
)
def test_an_outage(parts, is_outage):
    """Only a system that promises availability is accused."""
    assert kinds(PROMISED, *parts) == ["outage"] * is_outage
    assert Availability(NODES, ["write"], failover_s=1).check(history(parts)).status == "valid"


def test_an_outage_without_proof_is_undecided():
    """A stall may explain it, but nobody knows."""
    assert PROMISED.check(history([KILL, *writes(), stall(5, 19)])).status == "unknown"


@pytest.mark.parametrize(
    ("error", "verdict"),
    [
        ("no connection: refused", "invalid"),
        ("no connection: no answer in time", "invalid"),
        ("not sent: busy", "unknown"),
        ("this client does not hold it", "unknown"),
        ("no connection: timed out", "unknown"),  # as 0.7.0 recorded a busy client program
    ],
)
@pytest.mark.parametrize("lost_until_s", [0, 6])
def test_an_operation_that_never_left_kingslayer_proves_no_outage(error, verdict, lost_until_s):
    """The nodes report their status throughout. They may have lost the first requests."""
    value = {"role": "follower", "term": 1}
    statuses = [
        Did("status", None, None, "ok", value, at, at + 0.1, f"status:{node}", node)
        for at in range(24)
        for node in NODES[:2]
    ]
    lost = [write for write in writes(kind="info") if write.begin < lost_until_s]
    unsent = [write._replace(failure="not-sent") for write in writes(error=error) if write.begin > lost_until_s]
    assert PROMISED.check(history([KILL, *lost, *unsent, *statuses])).status == verdict


@given(st.sets(st.integers(2, 21), max_size=4), st.sets(st.sampled_from(NODES), min_size=1))
def test_availability_agrees_with_a_count_of_seconds(up, dead):
    """An outage is eight failovers in a row without a success, while at most one of three nodes is dead."""
    down = [second for second in range(2, 22) if second not in up]
    longest = max(len([*row]) for is_down, row in groupby(range(24), down.__contains__) if is_down)
    found = kinds(PROMISED, fault("kill", 2, 22, sorted(dead)), *writes(down, NODES))
    assert bool(found) == (longest >= 8 and len(dead) == 1)


def digest(node, at, value, source=LOGGED):
    return Did("digest", source, None, "ok", {"at": at, "digest": value}, NO_CALL, 5, f"digest:{node}", node)


@pytest.mark.parametrize(
    ("source", "kind", "end", "differs"),
    [
        (ASKED, "kill", 9, True),
        (ASKED, "crash-point", 9, False),
        (ASKED, "crash-point", 2, True),
        (LOGGED, "crash-point", 9, True),
        (LOGGED, "damage", 2, False),
    ],
)
def test_a_difference_during_the_run(source, kind, end, differs):
    """A server that is held in the middle of a change may answer with half of it."""
    parts = digest("n1", 7, "a", source), digest("n3", 7, "b", source), fault(kind, 1, end, ["n3"])
    assert kinds(Divergence(), *parts) == ["divergence"] * differs
    assert kinds(Divergence(), *parts[:2], fault(kind, 1, end, ["n2"])) == ["divergence"]
    assert kinds(Divergence(), *parts, digest("n2", 7, "c", source)) == ["divergence"]


@given(st.dictionaries(st.tuples(st.sampled_from(NODES), st.integers(0, 3)), st.sampled_from("ab")))
def test_the_first_difference_agrees_with_a_comparison_of_all_pairs(logged):
    """The witness is at the lowest index, in whatever order the logs were read."""
    pairs = combinations(logged.items(), 2)
    differing = sorted(at for ((_, at), one), ((_, other_at), other) in pairs if at == other_at and one != other)
    events = history(digest(*where, value) for where, value in logged.items())
    found = Divergence().check(events).anomalies
    assert [events.events[anomaly.witness[0]].value["at"] for anomaly in found] == differing[:1]


def test_a_replica_that_gives_no_digest_is_undecided():
    """A fault that lets it stay behind excuses that, and a digest of another state or sparse digests leave a gap."""
    told = [digest(node, 7, "a", None) for node in NODES[:2]]
    assert Divergence(NODES).check(history([*told, digest("n3", 6, "b", None)])).status == "valid"
    assert Divergence(NODES).check(history(told)).status == "unknown"
    assert Divergence(NODES, is_sparse=True).check(history(told)).status == "valid"
    for node, status in (("n3", "valid"), ("n2", "unknown")):
        assert Divergence(NODES).check(history([*told, fault("membership", 0, 1, [node])])).status == status


def test_a_majority_that_nobody_asked_has_not_passed():
    """The majority is not accused either."""
    verdict = PROMISED.check(history([KILL, *writes()[:8]]))
    assert (verdict.status, [check.required for check in verdict.checks]) == ("valid", [False])
