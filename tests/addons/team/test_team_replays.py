"""A simulated run of the library for teams replays exactly, although the library draws random names."""

import subprocess

import pytest

from tests.support.real.judged import COMMAND

RUN = "run coordinator --backend simulated --nodes 3 --nemesis kill --interval 1 --time-limit 3 --rate 20 --seed 4"


@pytest.mark.parametrize(("workload", "facet"), [("lock", "lock"), ("election", "election"), ("task-claim", "tasks")])
def test_two_processes_write_the_same_history(workload, facet, tmp_path):
    for store in ("a", "b"):
        argv = [COMMAND, *RUN.split(), f"--workload={workload}", f"--facet={facet}=team", f"--store={store}"]
        subprocess.run(argv, cwd=tmp_path, capture_output=True, check=False)
    first, second = ((tmp_path / store / "latest/history.jsonl").read_text().splitlines() for store in ("a", "b"))
    assert first == second
