"""The pairs of conditions and the crash sites that the runs of a batch have covered."""

from kingslayer.harness.cluster.judging.episodes import played_episodes
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.views.depth import depths
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig, Schedule, Step
from kingslayer.reports.results import Depth, ResultsPage
from tests.checkers.histories import fault, history


def outcome(verdict, episodes, sites):
    return Outcome(RunConfig(system="etcd", version="3"), Summary(verdict=verdict, episodes=episodes, sites=sites))


def test_runs_with_a_verdict_add_up():
    found = depths(
        [
            outcome("valid", ("leader+paused+large+varied",), {"write of wal": 1, "rename of <b>": 0, "fsync of .": 0}),
            outcome("invalid", ("follower+paused+large+ahead",), {"fsync of .": 2}),
            outcome("unknown", ("leader+killed+slow",), {"rename of <b>": 1}),
        ]
    )
    assert found == {"etcd:3": Depth(pairs=3, sites=3, spared=["rename of <b>"])}

    page = ResultsPage(depths=found).html()
    assert "2 of 3" in page
    assert "rename of &lt;b&gt;" in page


def test_an_episode_counts_only_if_each_of_its_families_has_struck():
    episodes = ["leader+paused", "leader+killed+ahead", "leader+alone"]
    planned = [(1, "pause"), (2, "kill"), (2, "clock"), (3, "partition")]
    steps = [
        Step(fault=number, kind=kind, start_s=number, stop_s=number + 0.5, episode=episode)
        for number, (episode, kind) in enumerate(planned)
    ]
    events = history([fault("pause", 0, 0.5), fault("kill", 1, 1.5, number=1)])
    assert played_episodes(episodes, Schedule(tuple(steps)), events) == ("leader+paused",)
