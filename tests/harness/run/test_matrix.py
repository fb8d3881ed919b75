"""A seeded part of the matrix in matrix.py, and the cells that once had a wrong verdict."""

import pytest

from benchmarks.simulated.matrix import VALID_SHARE, Draw, outcome, play, valid_share
from tests.seeds import seed_count

DRAWS = seed_count(soak=400, gate=24)
SECONDS_PER_DRAW = 12.5
"""The limit only ends a hang, so it grows with the series."""


@pytest.mark.timeout(DRAWS * SECONDS_PER_DRAW)
@pytest.mark.parametrize("is_heavy", [False, True], ids=["usual", "heavy"])
def test_no_circumstance_changes_a_verdict(is_heavy):
    """No broken server passes, no correct one is accused, and nearly all correct ones are VALID."""
    outcomes, wrong = play(DRAWS, tell=print, is_heavy=is_heavy)
    assert wrong == []
    assert valid_share(outcomes) >= VALID_SHARE
    assert outcomes["broken, invalid"] > 0


@pytest.mark.parametrize(
    ("draw", "wanted"),
    [
        pytest.param(Draw("register", "refuses changes"), "broken, invalid", id="never writes again"),
        pytest.param(Draw("watch", "refuses changes"), "broken, invalid", id="never puts again"),
        pytest.param(Draw("bare queue", "hangs on changes"), "broken, invalid", id="never enqueues again"),
        pytest.param(Draw("lock", "refuses changes", followers="unlisted status"), "broken, unknown", id="dead lock"),
        pytest.param(Draw("bare lock", "forgets", latency_s=1.2), "broken, invalid", id="slow acquire"),
        pytest.param(
            Draw("lock", "mute node", followers="redirect", clients=12), "broken, invalid", id="mute follower"
        ),
        pytest.param(Draw("register", "lags", has_digest=False), "broken, invalid", id="lag without digests"),
        pytest.param(Draw("register", has_digest=False, has_own_counters=True), "correct, valid", id="own counters"),
        pytest.param(Draw("lock", "keeps holds"), "broken, invalid", id="never releases again"),
        pytest.param(Draw("election", "keeps holds"), "broken, invalid", id="never resigns again"),
        pytest.param(
            Draw("lease", "mute node", 1.2, "redirect", clients=12, seed=289411),
            "broken, invalid",
            id="few reads",
        ),
        pytest.param(Draw("bare queue", "mute node", followers="redirect"), "broken, invalid", id="mute queue"),
        pytest.param(
            Draw(
                "lock by connection",
                "never ready",
                0.3,
                "redirect",
                False,
                "pause",
                False,
                False,
                clients=12,
                seed=961834,
            ),
            "broken, invalid",
            id="a disconnect is no answer",
        ),
        pytest.param(
            Draw("slow queue", "mute node", 1.2, "forward", False, "partition", False, False, False, False, 8, 420475),
            "broken, unknown",
            id="late first answer",
        ),
        pytest.param(
            Draw(
                "watch", "never ready", 0.03, "unlisted status", False, "partition", False, True, False, True, 6, 376225
            ),
            "broken, invalid",
            id="a silent watch is no answer",
        ),
        pytest.param(Draw("slow queue", latency_s=1.2), "correct, valid", id="slow dequeue"),
        pytest.param(
            Draw("slow queue", "never ready", 0.0, "forward", True, "partition", False, True, False, False, 12, 245291),
            "broken, invalid",
            id="a drain is no answer",
        ),
        pytest.param(
            Draw("epochs", "forgets", 0.0, "unlisted status", False, "", True, False, False, True, 6, 841645),
            "broken, unknown",
            id="a follower's error takes no task",
        ),
        pytest.param(
            Draw(
                "election by connection",
                "private keys",
                0.03,
                "unlisted status",
                False,
                "partition",
                True,
                False,
                False,
                True,
                6,
                891244,
            ),
            "broken, unknown",
            id="a follower's error is no contention",
        ),
        pytest.param(
            Draw(
                "bare tasks",
                "forgets",
                followers="redirect",
                has_earlier_restart=True,
                harmless_fault="pause",
                has_digest=False,
                clients=20,
                seed=311570,
                weight="ten a second",
            ),
            "broken, unknown",
            id="a slow queue has a backlog to lose",
        ),
        pytest.param(Draw("register", "aborts", is_noisy=True), "broken, invalid", id="old busy port"),
        pytest.param(Draw("register", is_noisy=True), "correct, valid", id="noisy log"),
        pytest.param(Draw("lock", followers="unlisted status", clients=6), "correct, valid", id="unlisted status"),
        pytest.param(Draw("bare queue", latency_s=1.2), "correct, valid", id="slow drain"),
        pytest.param(
            Draw("bare queue", "", 0.03, "unlisted status", harmless_fault="pause", clients=6, seed=143),
            "correct, valid",
            id="deposed leader with an unlisted status",
        ),
        pytest.param(Draw("lock by connection", "private keys", clients=1), "broken, unknown", id="never contended"),
        pytest.param(Draw("bare lock", "private keys", clients=1), "broken, invalid", id="contended by a kept hold"),
    ],
)
def test_a_cell_of_the_matrix(tmp_path, draw, wanted):
    """Each one stands for a kind of false pass or false accusation."""
    kind, _, why = outcome(draw, tmp_path)
    assert kind == wanted, why
