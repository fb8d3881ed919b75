"""The exit of a leader that another node has replaced is no crash."""

import pytest

from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.history.op import ENDED
from tests.checkers.elections.test_late_work import works
from tests.checkers.elections.test_work import with_effects
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history
from tests.wording import gives

PAUSE = with_effects("pause", 5.1, 12, "pauses", "loses-lease")


def verdict(exit_s, *, code=1, has_led=True, is_replaced=True):
    """n2 leads while n1 is paused, and exits at some time."""
    value = {"time_ns": round(exit_s * SECOND_NS), "code": code, "born_ns": 0, "error": "lost the lease"}
    ended = [Did(ENDED, None, None, "ok", value, NO_CALL, exit_s, f"{ENDED}:n2", "n2")]
    interim = works("n2" if has_led else "n3", 8, exit_s - 0.5)
    back = works("n1", exit_s + 1, exit_s + 5) if is_replaced else []
    return ServerEnds().check(history([works("n1", 1, 5), interim, back, ended, PAUSE]))


def test_an_interim_leader_may_exit_and_a_note_says_why():
    judged = verdict(13)
    assert judged.status == "valid"
    assert gives(judged.reasons[0], "n1", "lease early")


@pytest.mark.parametrize(
    ("exit_s", "facts"), [(30, {}), (13, {"code": -11}), (13, {"has_led": False}), (13, {"is_replaced": False})]
)
def test_any_other_end_is_a_crash(exit_s, facts):
    assert verdict(exit_s, **facts).status == "invalid"
