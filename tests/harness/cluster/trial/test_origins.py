"""`try` says for each promise whether the suite tests it, and whether the user wrote that or it is assumed."""

import pytest

from kingslayer.harness.cli.trial import _promise_lines
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.trial.run import promised
from tests.support.flips.forms import FORMS


def promised_by(form, folder):
    (folder / "server.py").touch()
    (folder / "kingslayer.toml").write_text(form.text())
    return promised(configure(str(folder / "kingslayer.toml"), {"nodes": 1, "seed": 0}))


@pytest.mark.parametrize(
    ("form", "promise", "is_made", "words"),
    [
        ("queue with a quiet heartbeat", "tasks.owner_check", True, ["assumed, because a report", "not for heartbeat"]),
        ("quiet queue by name", "tasks.owner_check", False, ["assumed, because no report"]),
        ("quiet queue by name", "tasks.fenced_reports", True, ["assumed, because a report"]),
        ("nameless queue", "tasks.fenced_reports", False, ["assumed, because no report"]),
        ("nameless queue", "tasks.status", True, ["you wrote", "status"]),
        ("strict queue", "tasks.single_end", True, ["you wrote", "single_end"]),
        ("queue of a connection", "tasks.redelivery", False, ["you wrote", '"connection"']),
        ("lock by name", "lock.final_expiry", False, ["you wrote", "without"]),
        ("lock with tokens", "lock.final_expiry", True, ["you wrote", "final_expiry"]),
    ],
)
def test_a_promise_has_its_origin(form, promise, is_made, words, tmp_path):
    (origin,) = (origin for origin in promised_by(FORMS[form], tmp_path) if origin.promise.name == promise)
    assert origin.is_made == is_made
    assert origin.why.startswith(words[0])
    assert all(word in origin.why for word in words)


def test_the_list_has_both_the_tested_and_the_untested_promises(tmp_path, wording):
    form = FORMS["lock with a quiet release"].withdrawing("lock.exclusion under clock", "durability.power")
    wording("\n".join(_promise_lines(promised_by(form, tmp_path))), "clock", "you wrote", "assumed, because")
