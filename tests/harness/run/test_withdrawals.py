"""What `without` withdraws, what stays tested beside it, and when `replay` believes a fix."""

import tomllib

import pytest

from benchmarks.generated import recoveries, slower
from kingslayer.api.errors import UsageError
from kingslayer.promises.standing import PromiseRun, PromiseState, promise_broken_by, standings

FREES_CLAIMS = "tasks: resets the expiry at a restart"


def run(without=(), seed=1, **mistakes):
    server = recoveries.wrong_servers()[FREES_CLAIMS] | {"outage_s": 1.0} | mistakes
    server["features"] = server["features"] | {"without": without}
    return PromiseRun("task-claim", recoveries.run(FREES_CLAIMS, server, seed))


def entries_in(sentence):
    return tomllib.loads(sentence.partition(": ")[2])["without"]


def test_the_printed_line_withdraws_a_promise_only_under_its_faults():
    """The other promises still hold under those faults, and a lost submit is still found."""
    without = entries_in(next(reason for reason in run().summary.reasons if "without" in reason))
    assert "tasks.exclusion under restart" in without

    second = run(without, seed=2)
    cells = {standing.promise.name: standing.cells for standing in standings([second], {})}
    assert second.summary.verdict == "valid"
    assert [cells["tasks.exclusion"][fault].state for fault in ("none", "kill")] == [
        PromiseState.HELD,
        PromiseState.WITHDRAWN,
    ]
    assert cells["tasks.delivery"]["kill"].state is PromiseState.HELD

    broken = run(without, unstored=["submit"])
    assert "tasks.delivery" in {promise_broken_by(anomaly, broken).name for anomaly in broken.summary.anomalies}
    assert run([entry.replace("restart", "pause") for entry in without]).summary.verdict == "invalid"


@pytest.mark.parametrize("entry", ["tasks.exclusive", "tasks.lasts under", "tasks.lasts under kill and pause"])
def test_a_wrong_entry_is_refused_with_the_valid_names(entry, wording):
    with wording.raises(UsageError, "without"):
        run([entry])


def test_a_server_whose_holds_expire_during_its_restart_is_not_fixed():
    name = "lock: loses each row at a restart"
    server = recoveries.wrong_servers()[name]
    server["features"] = server["features"] | {"ttl_s": 6}
    assert slower.answers(name, server, {"outage_s": 9.0}) == ("not judged", "gone")


@pytest.mark.parametrize(
    ("mistake", "event"),
    [
        ("election: loses the expiry", "failover"),
        ("tasks: resets the time", "restart"),
        ("tasks: forgets claim", "failover"),
    ],
)
def test_only_the_twin_of_a_slower_server_is_fixed(mistake, event):
    """They need a hold that is valid at the recovery, one that is made after it, and a rival's claim."""
    (name,) = (name for name in recoveries.wrong_servers() if name.startswith(mistake) and name.endswith(event))
    slow, twin = slower.answers(name, recoveries.wrong_servers()[name], {"outage_s": 9.0})
    assert (slow == "gone", twin) == (False, "gone")
