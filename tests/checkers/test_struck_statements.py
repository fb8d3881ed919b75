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
