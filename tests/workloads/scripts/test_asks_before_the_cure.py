"""A leader's mistake is found although the leader of the next episode would repair it."""

import pytest

from tests.support.generated.replicated import FORWARDING, MISTAKEN, LimitedTasks, Lock, Server, Tasks, run

LEADS_FROM_SNAPSHOT = "follower+killed+long+leads/leader+killed"
LEADS_AGAIN = "leader+killed/leader+alone+long+leads/leader+alone"
FAILS_OVER_TWICE = "leader+minority+long/leader+alone"


def run_under_load(server, folder):
    """Play the episodes as the scenario large-snapshot would, but without its growth, which takes a minute."""
    scenario = folder / "catch-up.toml"
    scenario.write_text(
        '[scenario]\nmistake = "-"\nreaches = "-"\nworkloads = ["lock"]\nconditions = ["follower"]\n'
        'options = { cycles = "faults-under-load" }\n'
    )
    return run(server, folder, conditions=LEADS_FROM_SNAPSHOT, scenario=str(scenario))


def kinds_in(summary):
    return {anomaly.kind for anomaly in summary.anomalies}


@pytest.mark.parametrize("mistake", ["no-timers-after-restart", "no-timers-from-snapshot"])
def test_a_lock_that_a_restored_leader_never_expires_is_found(mistake, tmp_path):
    """A node that has restarted forgets the timers of all inherited holds, or only of those in its snapshot."""
    summary = run_under_load(MISTAKEN[mistake], tmp_path)
    assert summary.verdict == "invalid", summary.reasons
    assert kinds_in(summary) == {"late expiry"}


def test_a_correct_leader_expires_the_locks_that_it_has_restored(tmp_path):
    """The holds that are abandoned during the faults accuse nobody."""
    summary = run_under_load(Server(Lock, FORWARDING), tmp_path)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)


def test_a_task_that_a_reelected_leader_skips_is_found(tmp_path):
    """The tasks wait through both failovers, and no further fault follows while they stay away."""
    summary = run(MISTAKEN["skips-tasks-of-former-term"], tmp_path, conditions=LEADS_AGAIN)
    assert kinds_in(summary) == {"lost task"}, summary.reasons


def test_a_limit_of_attempts_does_not_excuse_lost_retries(tmp_path):
    """The first failover meets retries, and no claim of unknown outcome."""
    summary = run(MISTAKEN["skips-retries"], tmp_path, conditions=FAILS_OVER_TWICE)
    assert kinds_in(summary) == {"lost task"}, summary.reasons


@pytest.mark.parametrize(("system", "conditions"), [(Tasks, LEADS_AGAIN), (LimitedTasks, FAILS_OVER_TWICE)])
def test_a_correct_queue_hands_out_its_backlog(system, conditions, tmp_path):
    """A run that stops its faults for a missing task is not valid, so this shows that it has not."""
    summary = run(Server(system, FORWARDING), tmp_path, conditions=conditions)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)
