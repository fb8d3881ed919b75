"""The checkers of canaries and of progress, against a server whose behaviour is known."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer import History
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.every_run.progress import RunProgressed
from kingslayer.history.op import Op


def history(*steps):
    """Return a history. A step is "kill", a client's operation with its outcome, or the key and value of a canary."""
    rows = []
    for number, step in enumerate(steps):
        if step == "kill":
            rows += [
                ("nemesis", kind, f, None, number, {"kind": "kill"})
                for f in ("inject", "heal")
                for kind in ("invoke", "ok")
            ]
        elif isinstance(step, str):
            rows += [(number, kind, step.split()[0], "n1", "k", 1) for kind in ("invoke", step.split()[1])]
        else:
            rows.append(("canary:n1", "ok", "canary", "n1", *step))
    return History([Op(index, index, *row) for index, row in enumerate(rows)]).upgraded()


def canary(key, state, ttl_s=0, control_of=""):
    """Return a step."""
    return key, {"what": "lock", "state": state, "ttl_s": ttl_s, "control_of": control_of}


@pytest.mark.parametrize(("control", "status"), [("found", "invalid"), ("missing", "valid"), (None, "unknown")])
def test_a_missing_lock_needs_its_control(control, status):
    """Without one, nobody knows whether the server would have kept it."""
    steps = [canary("a", "stored", 60), "kill", canary("a", "missing", 60), canary("b", "stored", 60)]
    steps += [canary("b", control, 60, "a")] if control else []
    assert Durability(has_canary=True).check(history(*steps)).status == status


@given(st.lists(st.sampled_from(["visit", "kill", "wipe"])))
def test_durability_agrees_with_what_the_server_did(plan):
    """It is invalid if a wipe came between two visits, and valid if every restart came between two."""
    steps, last, is_kept = [], None, True
    for number, action in enumerate(plan):
        if action == "visit":
            steps += [canary(last, "found" if is_kept else "missing")] if last else []
            steps.append(canary(last := f"c{number}", "stored"))
        else:
            steps.append("kill")
        is_kept = action == "visit" or (is_kept and action == "kill")
    seen = {at for at in range(len(plan)) if "visit" in plan[: at + 1] and "visit" in plan[at:]}
    expected = "invalid" if any(plan[at] == "wipe" for at in seen) else "valid" if len(seen) == len(plan) else "unknown"
    assert Durability(has_canary=True).check(history(*steps)).status == expected


@given(st.lists(st.sampled_from(["kill", "write ok", "write info", "write fail", "read ok"])))
def test_progress_needs_an_acknowledged_write_before_the_first_fault(steps):
    """Reads and unknown outcomes do not count."""
    is_valid = "kill" not in steps or "write ok" in steps[: steps.index("kill")]
    assert RunProgressed(["write"]).check(history(*steps)).status == ("valid" if is_valid else "unknown")
