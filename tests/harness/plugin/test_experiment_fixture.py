"""A type checker and an editor know what a test can do in an experiment."""

import re
import subprocess
import sys
import typing

from kingslayer import Experiment, ExperimentFixture
from kingslayer.workloads import requests
from tests.source import ROOT

TWINS = [
    ("register", "client.write('x', 1)", "client.wirte('x', 1)"),
    ("register", "client.cas('x', 1, 2)", "client.cas('x', 2)"),
    ("register", "client.read('x').value", "client.read('x').vaule"),
    ("register", "client.delete('x')", "client.acquire('x', ttl_s=1)"),
    ("register", "run.kill(run.leader())", "run.kil(run.leader())"),
    ("register", "run.heal()", "run.end()"),
    ("lock", "client.acquire('x', ttl_s=1)", "client.acquire('x', ttl=1)"),
    ("lock", "client.release(client.acquire('x', 1).value)", "client.release(client.acquire('x', 1))"),
    ("lock", "run.start(client.acquire, 'x', ttl_s=1)", "run.start(client.acquire, 'x', ttl_s='1')"),
    ("task-claim", "client.submit(Task('mine'))", "client.submit('mine')"),
    ("semaphore", "client.own_operation('x')", "run.client(1)"),
    ("lock", "helper(run)", "helper(client)"),
]
"""A workload, a correct line, and the same line with a mistake."""

HEAD = """
from kingslayer import Experiment, ExperimentFixture, Task

def helper(run: Experiment) -> None:
    run.client("n1").any_operation()
"""
TEST = """
def test_{number}(experiment: ExperimentFixture) -> None:
    with experiment({workload!r}, nodes=5, load=False) as run:
        client = run.client("n1")
        {right}
        {wrong}  # wrong
"""


def test_mypy_finds_each_planted_mistake_and_nothing_else(tmp_path):
    tests = [
        TEST.format(number=number, workload=workload, right=right, wrong=wrong)
        for number, (workload, right, wrong) in enumerate(TWINS)
    ]
    text = "".join([HEAD, *tests])
    (tmp_path / "planted.py").write_text(text)
    argv = [sys.executable, "-m", "mypy", tmp_path / "planted.py"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True)

    planted = {number for number, line in enumerate(text.splitlines(), 1) if line.endswith("# wrong")}
    found = {int(number) for number in re.findall(r"planted\.py:(\d+): error", done.stdout)}
    assert found == planted, done.stdout + done.stderr


def test_the_type_of_the_fixture_names_the_real_client_of_each_workload():
    declared = {}
    for variant in typing.get_overloads(ExperimentFixture.__call__):
        hints = variant.__annotations__
        for workload in re.findall(r"'([\w-]+)'", hints["workload"]):
            declared[workload] = re.fullmatch(r"Block\[\w+\.(\w+)\]", hints["return"])[1]
    assert declared == {workload: kind.__name__ for workload, kind in requests._BY_WORKLOAD.items()}


def test_completion_offers_nothing_that_only_the_fixture_calls():
    offered = {*dir(Experiment), *requests.OPERATIONS}
    assert not offered & {"begin", "end", "abandon", "record_failure", "compete", "end_open_holds"}
