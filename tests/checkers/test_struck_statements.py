"""An anomaly names the hit that struck its operation, and no other."""

from kingslayer.checkers.struck_statements import with_statements
from kingslayer.history.verdict import Anomaly
from tests.checkers.histories import SECOND_NS, Did, history
from tests.wording import gives


def struck(statement, at_s, node="n1"):
    value = {"time_ns": int(at_s * SECOND_NS), "action": "refuse", "statement": statement}
    return Did("struck", None, value, "info", value, 20, 20, f"struck:{node}", node)


def test_the_statement_whose_error_was_hidden_is_named(wording):
    """The release is part of the proof, too, but it reports its error. Another node is hit at the same time."""
    calls = [
        Did("try_acquire", "k", None, "ok", None, 1, 2, 0, "n1"),
        Did("try_acquire", "k", None, "ok", None, 3, 4, 1, "n1"),
        Did("release", "k", None, "info", None, 5, 6, 0, "n1"),
    ]
    events = history([*calls, struck("GET", 3.4, "n2"), struck("SET", 3.5), struck("DEL", 5.5)], unit_ns=SECOND_NS)
    anomaly = Anomaly(checker="locks", kind="double grant", summary="two holders", witness=tuple(range(6)), key="k")

    (named,) = with_statements([anomaly], [], events)
    wording(named.summary, "SET", "process 1", "n1")
    assert not any(gives(named.summary, other) for other in ("GET", "DEL"))


def test_the_search_for_the_leader_is_never_a_cause():
    polls = [Did("find-leader", None, None, "ok", None, at, at + 0.9, 0, "n1") for at in (1, 2)]
    events = history([*polls, struck("EVAL", 2.5)], unit_ns=SECOND_NS)
    anomaly = Anomaly(checker="work", kind="two nodes work at once", summary="both work", witness=(0, 1, 2, 3))

    (named,) = with_statements([anomaly], [], events)
    assert gives(named.summary, "EVAL", "n1")
    assert not gives(named.summary, "find-leader")
