"""The table of excuses, against the same rules written out by sign, and what becomes of a symptom."""

import functools
import itertools

import pytest

from kingslayer.checkers import excuses
from kingslayer.checkers.excuses import Symptom, SymptomKind, Window, born_ns, excuse_for
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.symptoms import judged
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from tests.checkers.histories import SECOND_NS, Did, fault, history

STOPS = "fails-calls damages-data fails-disk limits-memory signals"
SAME_PROCESS = {
    SymptomKind.EXIT: f"{STOPS} loses-service loses-lease",
    SymptomKind.ABORT: f"{STOPS} loses-service loses-lease",
    SymptomKind.PANIC: f"{STOPS} loses-service loses-lease",
    SymptomKind.TRAP: STOPS,
    SymptomKind.SEGFAULT: STOPS,
    SymptomKind.MISTAKE: STOPS,
    SymptomKind.LAG: "fails-calls limits-memory loses-service",
    SymptomKind.NO_DIGEST: "fails-calls limits-memory loses-service",
    SymptomKind.OWN_PATTERN: "fails-calls damages-data",
}
ACTIVE = {
    SymptomKind.EXIT: "replaces-node",
    SymptomKind.LOWER_TERM: "restarts",
    SymptomKind.FORGOTTEN_TERM: "replaces-node damages-data",
    SymptomKind.KILLED_CHILD: "restarts",
    SymptomKind.ASKED_DIGEST: "holds-threads",
}
LATER = {
    SymptomKind.BUSY_PORT: "restarts",
    SymptomKind.NO_ANSWERS: "replaces-node",
    SymptomKind.NO_DIGEST: "replaces-node",
    SymptomKind.ASKED_DIGEST: "damages-data",
    SymptomKind.LOGGED_DIGEST: "damages-data",
}
ALWAYS = (
    SymptomKind.STEP_DOWN,
    SymptomKind.DECLARED_END,
    SymptomKind.DECLARED_LINE,
    SymptomKind.TAKEN_TASK,
    SymptomKind.LATE_RELEASE,
)
MOMENTS = {"before": (1, 0), "during": (3, 2.5), "same process": (5, 0), "next process": (6, 5)}
"""When a symptom comes and when its server was born, for a fault from 2 s to 4 s."""


@functools.cache
def with_effect(effect, *, sizes=None, others=(), survivors=(), stays_up=False, **ended):
    inject, heal = fault("lag" if effect is Effect.HOLDS_THREADS else "some", 2, 4, ["n1"], **ended)
    value = inject.value | {"effects": [effect.value], "must_stay_up": stays_up}
    before, after = ({"logs": {"n1/log": size}} for size in sizes) if sizes else ({}, {})
    after["survivors"] = survivors
    return history(
        [inject._replace(value=value, answer=value | before), heal._replace(answer={"evidence": after}), *others]
    )


def symptom(sign, moment="during", node="n1", **more):
    at_ns, born_ns = (int(seconds * SECOND_NS) for seconds in MOMENTS[moment])
    finding = Finding("bad", "it was bad", ())
    fields = {"kinds": (sign,), "nodes": (node,), "begin_ns": at_ns, "end_ns": at_ns, "born_ns": born_ns}
    return Symptom("it was seen", finding, **fields | more)


@pytest.mark.parametrize("sign", SymptomKind, ids=lambda sign: sign.name)
def test_a_fault_excuses_its_own_signs_on_its_own_nodes_in_its_own_time(sign):
    """Every other combination of effect, node and moment has no excuse."""
    for effect, moment, node in itertools.product(Effect, MOMENTS, ("n1", "n2")):
        tables = {"before": [], "during": [ACTIVE, SAME_PROCESS, LATER], "same process": [SAME_PROCESS, LATER]}
        is_listed = any(effect.value in table.get(sign, "").split() for table in tables.get(moment, [LATER]))
        found = excuse_for(with_effect(effect), symptom(sign, moment, node))
        assert bool(found) == (sign in ALWAYS or (is_listed and node == "n1")), (effect, moment, node)

        needs_restart = effect is Effect.FAILS_DISK and sign in (SymptomKind.LAG, SymptomKind.NO_DIGEST)
        is_survivor = node == "n1" and moment in ("during", "same process")
        after_live_heal = excuse_for(with_effect(effect, survivors=("n1",)), symptom(sign, moment, node))
        assert bool(after_live_heal) == bool(found or (needs_restart and is_survivor))


def test_a_full_disk_excuses_no_crash_of_a_server_that_promises_to_outlive_it():
    """Nor does the message "no space left" blame the machine then."""
    promised = with_effect(Effect.FAILS_DISK, stays_up=True)
    assert not excuse_for(promised, symptom(SymptomKind.PANIC))
    assert excuses.must_outlive(promised, "n1", "No space left")
    assert not excuses.must_outlive(promised, "n2", "No space left")
    assert not excuses.must_outlive(with_effect(Effect.FAILS_DISK), "n1", "No space left")


def weaker_tables():
    """Yield the table without each row, effect or sign in turn, and with each other window."""
    for at, row in enumerate(excuses.EXCUSES):
        changed = [None, *(row._replace(window=window) for window in Window if row.window not in (window, None))]
        for field in ("effects", "kinds"):
            kept = getattr(row, field)
            changed += [row._replace(**{field: tuple(each for each in kept if each is not one)}) for one in kept]
        for other in changed:
            yield row, (*excuses.EXCUSES[:at], *filter(None, [other]), *excuses.EXCUSES[at + 1 :])


def test_any_change_of_the_table_is_noticed(monkeypatch):
    """No row, effect, sign or window is superfluous, and the test above holds each of them."""
    for row, table in [*weaker_tables()]:
        monkeypatch.setattr(excuses, "EXCUSES", table)
        with pytest.raises(AssertionError):  # noqa: PT012
            for sign in row.kinds:
                test_a_fault_excuses_its_own_signs_on_its_own_nodes_in_its_own_time(sign)


def test_a_fault_that_was_not_healed_goes_on_excusing():
    """Nobody saw it end."""
    late = symptom(SymptomKind.EXIT, "next process")
    assert excuse_for(with_effect(Effect.REPLACES_NODE, heal="info"), late)


@pytest.mark.parametrize(
    ("effect", "sign"),
    [
        (Effect.SIGNALS, SymptomKind.SEGFAULT),
        (Effect.LOSES_SERVICE, SymptomKind.EXIT),
        (Effect.REPLACES_NODE, SymptomKind.NO_ANSWERS),
    ],
)
def test_an_excuse_ends_when_the_node_has_recovered(effect, sign):
    """Only a change that this node acknowledged, long after the heal and before the symptom, shows that."""
    late = symptom(sign, begin_ns=20 * SECOND_NS, end_ns=20 * SECOND_NS)
    stored = Did("write", "k", 1, "ok", 1, 15, 16, node="n1")
    assert not excuse_for(with_effect(effect, others=(stored,)), late)

    for change in ({"begin": 13}, {"end": 21}, {"node": "n2"}, {"kind": "info"}, {"f": "read"}):
        assert excuse_for(with_effect(effect, others=(stored._replace(**change),)), late), change


def test_a_server_that_started_during_a_fault_has_met_it():
    """Its later end is excused."""
    assert excuse_for(with_effect(Effect.FAILS_DISK), symptom(SymptomKind.EXIT, "same process", born_ns=3 * SECOND_NS))


def test_a_server_is_born_at_the_heal_of_its_last_kill():
    """Kills of other nodes, later ones, unverified ones and pauses do not count."""
    others = fault("kill", 3, 4, ["n2"], 1), fault("pause", 5, 6, ["n1"], 2), fault("kill", 11, 12, ["n1"], 4)
    events = history([fault("kill", 1, 2, ["n1"]), *others, fault("kill", 7, 8, ["n1"], 3, heal="info")])
    assert [born_ns(events, node, 10 * SECOND_NS) for node in ("n1", "n3")] == [2 * SECOND_NS, 0]


def test_a_line_is_placed_by_its_offset():
    """The fault noted the log's size at its injection and at its heal. Otherwise the server's start counts."""

    def is_excused(offset, log="n1/log", born_s=0, sign=SymptomKind.PANIC, effect=Effect.FAILS_DISK, **ended):
        line = Symptom("", kinds=(sign,), nodes=("n1",), born_ns=born_s * SECOND_NS, line=(log, offset))
        return bool(excuse_for(with_effect(effect, sizes=(100, 200), **ended), line))

    assert [*map(is_excused, (99, 100, 199, 200))] == [False, True, True, False]
    assert [is_excused(0, "n1/other", born_s) for born_s in (0, 5)] == [True, False]
    assert is_excused(0, "n1/other", 5, heal="info")
    assert is_excused(500, sign=SymptomKind.BUSY_PORT, effect=Effect.RESTARTS)


def verdict(*symptoms, **more):
    return judged("mine", with_effect(Effect.FAILS_DISK), symptoms, {"tries": 3}, proved="All was well.", **more)


def test_a_symptom_is_excused_undecided_or_an_anomaly():
    """Each shows in the verdict, and none leaves the sentence that all was well."""
    excused, doubted = symptom(SymptomKind.EXIT), symptom(SymptomKind.LAG, doubt="it may be fine", cause=Cause.TOO_SLOW)
    results = [verdict(*each) for each in ([], [excused], [doubted], [symptom(SymptomKind.LAG)])]
    assert [each.status for each in results] == ["valid", "valid", "unknown", "invalid"]
    assert [each.proved for each in results] == [("All was well.",), (), (), ()]
    assert all(each.situations == {"tries": 3} for each in results)
    ((check,), (reason,)) = results[1].checks, results[1].reasons
    assert (check.name, check.result, check.faults, check.why) == ("mine", "excused", (0,), reason)
    assert all(words in reason for words in ("it was seen", "fault 0 (some)", "failed disk"))
    (reason,) = results[2].reasons
    assert (results[2].cause, reason.index("it was seen") < reason.index("it may be fine")) == (Cause.TOO_SLOW, True)


def test_an_excuse_needs_no_proof_and_may_need_no_fault():
    """A doubt matters only if nothing excuses the symptom."""
    assert verdict(symptom(SymptomKind.EXIT, doubt="the disk was full")).status == "valid"
    assert [(check.result, check.faults) for check in verdict(symptom(SymptomKind.DECLARED_END)).checks] == [
        ("excused", ())
    ]


def test_an_anomaly_hides_no_excuse_and_no_doubt():
    """They stay in the checks and the notes."""
    found = verdict(
        symptom(SymptomKind.LAG),
        symptom(SymptomKind.EXIT),
        symptom(SymptomKind.LAG, doubt="it may be fine"),
        reasons=["more"],
    )
    assert ([check.result for check in found.checks], len(found.reasons)) == (["excused", "not checked"], 3)
    assert [each.kind for each in verdict(found=[Finding("other", "", ())]).anomalies] == ["other"]


def test_symptoms_that_are_alike_are_counted():
    """Those of another node, or of another bug, stand alone."""
    others = [
        symptom(SymptomKind.LAG, bug=bug)._replace(finding=Finding("bad", text, ()))
        for bug, text in zip("aab", "xyz", strict=True)
    ]
    assert [each.summary for each in verdict(*others[:1], *others).anomalies] == ["x (the first of 2)", "z"]
    unnamed = [each._replace(bug=None, seen=each.finding.summary) for each in others]
    assert len(verdict(*unnamed).anomalies) == 3
    doubts = [symptom(SymptomKind.LAG, node=node, doubt="why") for node in ("n1", "n1", "n2")]
    assert ["first of 2" in check.why for check in verdict(*doubts).checks] == [True, False]


def test_a_node_does_not_recover_from_a_fault_whose_heal_failed():
    late = symptom(SymptomKind.EXIT, begin_ns=20 * SECOND_NS, end_ns=20 * SECOND_NS)
    stored = Did("write", "k", 1, "ok", 1, 15, 16, node="n1")
    assert excuse_for(with_effect(Effect.SIGNALS, others=(stored,), heal="info"), late)
    assert not excuse_for(with_effect(Effect.SIGNALS, others=(stored,)), late)


@pytest.mark.parametrize("first_node", ["n1", "n2"], ids=["recovered", "another node"])
def test_a_fault_that_excuses_nothing_hides_no_later_one(first_node):
    def signalled(begin, node, number):
        inject, heal = fault("some", begin, begin + 1, [node], number)
        value = inject.value | {"effects": [Effect.SIGNALS.value]}
        return [inject._replace(value=value, answer=value), heal]

    late = symptom(SymptomKind.EXIT, begin_ns=20 * SECOND_NS, end_ns=20 * SECOND_NS)
    earlier = [signalled(2, first_node, 0), Did("write", "k", 1, "ok", 1, 15, 16, node="n1")]
    assert not excuse_for(history(earlier), late)
    _, excusing = excuse_for(history([*earlier, signalled(17, "n1", 1)]), late)
    assert excusing.fault == 1


@pytest.mark.parametrize(
    ("effect", "heal_s", "kind", "is_excused"),
    [
        ("pauses", 4, SymptomKind.PANIC, True),
        ("pauses", 2.7, SymptomKind.PANIC, False),
        ("pauses", 2.7, SymptomKind.EXIT, True),
        ("skews-clocks", 4, SymptomKind.ABORT, False),
    ],
)
def test_a_leader_may_crash_only_after_a_pause_that_can_end_a_lease(effect, heal_s, kind, is_excused):
    inject, heal = fault("some", 2, heal_s, ["n1"])
    value = inject.value | {"effects": [effect, "loses-lease"]}
    faulty = history([inject._replace(value=value, answer=value), heal])
    assert bool(excuse_for(faulty, symptom(kind))) == is_excused
