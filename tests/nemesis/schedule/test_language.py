"""The schedule language: what a file means, and the errors for a wrong file."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.schedule.language import read
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig, Schedule, When

NODES = ["n1", "n2", "n3"]
EVERY = ["partition", "pause", "kill"]


def planned(folder: Path, text: str, limit_s: float = 60, seed: int = 1) -> Schedule:
    """Write a file and read it."""
    path = folder / "mine.toml"
    path.write_text(text)
    return read(path, NODES, limit_s, 6, EVERY, Random(seed))


def test_phases_follow_one_another_and_share_what_is_left(tmp_path: Path) -> None:
    """Phases without seconds share the remaining time, each phase has its own mix, and a phase may have no faults."""
    text = """
        [[phase]]
        faults = ["kill"]
        [[phase]]
        seconds = 20
        [[phase]]
        faults = { pause = 2, kill = 1 }
        interval = 2
    """
    steps = planned(tmp_path, text).steps
    assert {step.kind for step in steps if step.stop_s <= 20} == {"kill"}
    assert not [step for step in steps if step.stop_s > 20 and step.start_s < 40]
    last = [step.kind for step in steps if step.start_s >= 40]
    assert last.count("pause") == 2 * last.count("kill") == 6


@pytest.mark.parametrize(
    ("faults", "kinds"),
    [
        ('"all"', set(EVERY)),
        ('"pause"', {"pause"}),
        ('["all", "clock"]', {*EVERY, "clock"}),
        ("{ all = 1, kill = 0 }", {"partition", "pause"}),
        ("{ kill = 0, all = 1 }", {"partition", "pause"}),
        ("{ kill = 0 }", set()),
    ],
)
def test_all_stands_for_what_is_possible(tmp_path: Path, faults: str, kinds: set[str]) -> None:
    """A named family keeps its own weight beside "all", and the weight 0 leaves it out."""
    assert {step.kind for step in planned(tmp_path, f"[[phase]]\nfaults = {faults}").steps} == kinds


def test_fixed_faults_are_completed_from_the_seed(tmp_path: Path) -> None:
    """Given parameters stay, and the others are chosen from the seed."""
    text = """
        [[fault]]
        kind = "pause"
        at = 3
        lasts = 2
        params = { target = "leader" }
        [[fault]]
        kind = "partition"
        at = 3
        lasts = 2
        params = { shape = "isolate-leader" }
        [[fault]]
        kind = "kill"
        at = 10
        lasts = 1
    """
    pause, partition, kill = planned(tmp_path, text).steps
    assert (pause.start_s, pause.stop_s, pause.params["nodes"]) == (3, 5, ["leader"])
    assert pause.params["otherwise"] in NODES
    assert partition.params["shape"] == "isolate-leader"
    assert sorted(partition.params["order"]) == NODES
    assert kill.params["nodes"]
    assert any(planned(tmp_path, text, seed=seed).steps[2] != kill for seed in range(2, 7))


def test_an_aimed_fault_waits_as_long_as_it_may(tmp_path: Path) -> None:
    """Without `from` and `until` it waits as long as possible, and it can hit the node of the moment."""
    text = """
        [[fault]]
        kind = "pause"
        when = "became leader"
        delay_ms = 500
        lasts = 2
        params = { target = "moment" }
        [[fault]]
        kind = "kill"
        when = "log line"
        pattern = "elected"
        from = 10
        until = 20
        lasts = 3
    """
    pause, kill = planned(tmp_path, text).steps
    assert (pause.start_s, pause.stop_s, pause.params) == (0, 60, {"target": "one", "nodes": ["moment"]})
    assert pause.when == When(moment="became leader", delay_ms=500, lasts_s=2)
    assert (kill.start_s, kill.stop_s) == (10, 23)
    assert kill.when == When(moment="log line", pattern="elected", lasts_s=3)


FAULT = '[[fault]]\nkind = "pause"\n'


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        ("", ["[[phase]]", "[[fault]]"]),
        ("phase = 3", ["phase", "array", "int"]),
        ("[[phase]\n", ["TOML"]),
        ("[[stage]]", ["stage"]),
        ("[[phase]]\n[[phase]]\ninterval = 'x'", ["[[phase]] 2", "interval", "float | null", "str"]),
        ("[[phase]]\nseconds = 5\nlength = 3", ["[[phase]] 1", "length"]),
        ('[[phase]]\nfaults = ["kil"]', ["[[phase]] 1", "kil"]),
        ("[[phase]]\nfaults = { kill = 1.5 }", ["[[phase]] 1", "faults"]),
        ("[[phase]]\nfaults = { kill = -1 }", ["[[phase]] 1", "kill", 0, 1000]),
        ("[[phase]]\nfaults = { kill = 50000000 }", ["[[phase]] 1", "kill"]),
        ("[[phase]]\nfaults = 'kill'\ninterval = nan", ["interval"]),
        ("[[fault]]\nkind = 'kill'\nat = 1\nlasts = inf", ["lasts"]),
        ('[[phase]]\nfaults = "kill"\noverlap = 0', ["[[phase]] 1", "overlap", 0]),
        ('[[phase]]\nfaults = "kill"\ninterval = 0', ["[[phase]] 1", 0]),
        ("[[phase]]\nseconds = 61", [61, 60]),
        ("[[phase]]\nseconds = 60\n[[phase]]\nfaults = 'kill'", ["[[phase]] 2"]),
        (FAULT, ["lasts"]),
        (f"{FAULT}lasts = 1", ["[[fault]] 1", "at", "when"]),
        (f"{FAULT}lasts = 1\nat = 60", ["[[fault]] 1", 61, 60]),
        (f"{FAULT}lasts = 0\nat = 3", ["[[fault]] 1", 3]),
        (f"{FAULT}lasts = 1\nat = 3\nuntil = 4", ["[[fault]] 1", "delay_ms"]),
        (f"{FAULT}lasts = 1\nat = 3\nwhen = 'election'", ["[[fault]] 1", "at", "when"]),
        (f"{FAULT}lasts = 1\nwhen = 'full moon'", ["[[fault]] 1", "full moon"]),
        (f"{FAULT}lasts = 1\nwhen = 'log line'", ["[[fault]] 1", "log line"]),
        (f"{FAULT}lasts = 1\nat = 3\nparams = {{ target = 'moment' }}", ["[[fault]] 1", "moment"]),
        (f"{FAULT}lasts = 1\nat = 3\nparams = {{ target = 'some' }}", ["[[fault]] 1", "params.target", "some"]),
        (f"{FAULT}lasts = 1\nat = 3\nparams = {{ goal = 'one' }}", ["[[fault]] 1", "pause"]),
        (
            f"{FAULT}lasts = 3\nat = 3\nparams = {{ target = 'all' }}\n" * 2,
            ["[[fault]] 2", "[[fault]] 1", "n1", "n2", "n3"],
        ),
    ],
)
def test_what_makes_no_sense_is_told(tmp_path: Path, text: str, facts, wording) -> None:
    """The error names the file, the table and the key, and says what to do."""
    with wording.raises(UsageError, *facts) as caught:
        planned(tmp_path, text)
    assert caught.value.message.startswith(f"{tmp_path / 'mine.toml'}: ")
    assert caught.value.hint


def test_no_file_is_told(tmp_path: Path, wording) -> None:
    """A file that does not exist is a usage error."""
    with wording.raises(UsageError, "storm.toml", "No such file"):
        read(tmp_path / "storm.toml", NODES, 60, 6, EVERY, Random(1))


def test_a_change_of_members_may_share_the_links(tmp_path: Path, wording) -> None:
    """Partitions, planned or fixed, overlap a change that shares the links. Kills do not; access is never shared."""
    change = '[[fault]]\nkind = "%s"\nat = 0\nlasts = 60\nparams = { target = "one", shares = [%s] }\n'
    phase, cut = '[[phase]]\nfaults = ["partition", "kill"]', '[[fault]]\nkind = "partition"\nat = 1\nlasts = 1'
    for others in (phase, cut):
        steps = planned(tmp_path, change % ("membership", '"links"') + others).steps
        assert {step.kind for step in steps} == {"membership", "partition"}
    with wording.raises(UsageError, "links"):
        planned(tmp_path, change % ("membership", "") + cut)
    for wrong in (("membership", '"access"'), ("damage", '"links"')):
        with pytest.raises(UsageError, match="shares"):
            planned(tmp_path, change % wrong)


EPISODE = """
[episode]
first = 1
rest = 2

[[fault]]
kind = "pause"
at = 0
lasts = 3
params = { target = "one", nodes = ["n1"] }
"""


@pytest.mark.parametrize(("limit_s", "starts"), [(4, [1]), (15.9, [1, 6]), (16, [1, 6, 11])])
def test_an_episode_comes_as_often_as_it_fits(limit_s, starts, tmp_path):
    """The rest after the last one must fit too, unless it is the only one. --nemesis and --schedule agree."""
    (path := tmp_path / "faults.toml").write_text(EPISODE)
    for given in ({"nemesis": (str(path),)}, {"schedule": str(path)}):
        steps = plan_run(RunConfig(system="memory", time_limit_s=limit_s, **given)).steps
        assert [(each.episode, each.start_s) for each in steps] == list(enumerate(starts, 1))


@pytest.mark.parametrize(
    ("text", "limit_s", "option"),
    [
        (EPISODE, 3, "nemesis"),
        (EPISODE + "[[phase]]", 60, "nemesis"),
        (EPISODE.replace("at = 0", 'when = "election"'), 60, "nemesis"),
        (EPISODE.replace("rest = 2", "rest = -3"), 60, "nemesis"),
        ("[episode]", 60, "schedule"),
        ("[[phase]]", 60, "schedule"),
    ],
)
def test_a_wrong_episode_is_refused(text, limit_s, option, tmp_path):
    """The message names the file."""
    (path := tmp_path / "faults.toml").write_text(text)
    with pytest.raises(UsageError, match=r"faults\.toml"):
        plan_run(RunConfig(system="memory", time_limit_s=limit_s, **{option: str(path)}))
