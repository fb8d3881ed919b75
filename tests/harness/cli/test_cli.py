"""The command: exit codes, messages on stderr, results on stdout, one JSON object whatever happens."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from kingslayer.api.system_info import info_of
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.cli import output, run
from kingslayer.harness.cli.main import cli, run_command
from kingslayer.harness.cluster import testbeds
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.workloads import every
from tests.repository.test_doc_tables import table
from tests.wording import gives

COMMAND = Path(sys.executable).with_name("kingslayer")
"""Far above the target of 0.2 s, which benchmarks/startup.py measures: this bound holds on a busy machine."""


class Said(NamedTuple):
    """What a command said."""

    code: int
    out: str
    err: str


Kingslayer = Callable[..., Said]


@pytest.fixture
def kingslayer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Kingslayer:
    """Run the command in this process, in a folder of its own."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))

    def run(*words: str) -> Said:
        monkeypatch.setattr(sys, "argv", ["kingslayer", *words])
        code: Any = 0
        try:
            sys.exit(run_command())
        except SystemExit as done:
            code = done.code
        return Said(code, *capsys.readouterr())

    return run


def event(index: int, process: int, kind: Any, f: str, value: Any = None) -> bytes:
    """A line of a history, on the key k."""
    return msgspec.json.encode(Op(index, index * 1000, process, kind, f, key="k", value=value))


def write_history(*lines: bytes) -> None:
    """Write h.jsonl with twenty writes that were ok, and these lines after them."""
    types = ("invoke", "ok")
    events = [event(2 * number + at, 0, types[at], "write", number) for number in range(20) for at in (0, 1)]
    Path("h.jsonl").write_bytes(b"\n".join([*events, *lines]) + b"\n")


STALE = (event(40, 1, "invoke", "read"), event(41, 1, "ok", "read", 3))
RUN = ("run", "memory", "--time-limit", "0.5", "--rate", "1000", "--nemesis", "none")
CHECK = ("check", "h.jsonl", "--model", "cas-register")

ERRORS = [
    (("run", "nothing"), 2, ["system", "nothing"]),
    (("run", "no_module:Class"), 2, ["no_module:Class"]),
    (("run", "memory:9"), 2, ["memory", 9]),
    (("run", "etcd:3.6.x"), 2, ["3.6.x"]),
    (("run", "memory", "--workload", "nothing"), 2, ["workload", "nothing"]),
    (("run", "memory", "--nemesis", "pause,nothing"), 2, ["nothing"]),
    (("run", "memory", "--backend", "nothing"), 2, ["backend", "nothing"]),
    (("run", "memory", "--backend", "docker"), 2, ["memory", "docker"]),
    (("run", "memory", "--option", "nothing=1"), 2, ["option", "nothing"]),
    (("run", "memory", "--option", "bug=nothing"), 2, ["bug=nothing"]),
    (("run", "memory", "--option", "bug"), 2, ["bug", "NAME=VALUE"]),
    (("run", "etcd", "--reads", "psychic"), 2, ["psychic"]),
    (("run", "memory", "--rate", "0"), 2, ["--rate 0"]),
    (("run", "memory", "--nodes", "0"), 2, ["--nodes"]),
    (("run", "memory", "--nodes", "1", "--nemesis", "partition"), 2, ["partition"]),
    (("run", "memory", "--colour"), 2, ["--colour"]),
    (("run", "memory", "--schedule", "nothing.json"), 2, ["nothing.json"]),
    (("run", "memory", "--schedule", "file"), 2, ["file", "JSON"]),
    (("run", "memory", "--store", "file/store"), 4, ["file/store"]),
    (("run",), 2, ["SYSTEM"]),
    (("check",), 2, ["PATH"]),
    (("check", "nothing"), 2, ["nothing"]),
    (("check", "h.jsonl"), 2, ["model"]),
    (("check", "h.jsonl", "--model", "nothing"), 2, ["nothing"]),
    (("check", "."), 2, ["history.jsonl", "No such file"]),
    (("check", ".", "--model", "cas-register"), 2, ["history.jsonl", "No such file"]),
    (("check", "file", "--model", "cas-register"), 2, ["file:1"]),
    (("check", "empty", "--model", "cas-register"), 2, ["empty"]),
    (("check", "h.jsonl", "--time-limit", "nan"), 2, ["nan"]),
    (("fly",), 2, ["fly"]),
]


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize(("words", "code", "facts"), ERRORS, ids=[" ".join(words) for words, _, _ in ERRORS])
def test_errors_have_their_exit_code_and_say_what_to_do(
    kingslayer: Kingslayer, words: tuple[str, ...], code: int, facts, as_json: bool, wording
) -> None:
    """The message goes to stderr; nothing to stdout but, where it was asked for, one JSON object; nothing is stored."""
    write_history()
    Path("file").write_text("no JSON\n")
    Path("empty").write_text("")
    said = kingslayer(*words, *(["--json"] if as_json else []))
    assert said.code == code
    assert "Traceback" not in said.err
    assert not Path("store").exists()
    if as_json and words != ("fly",):
        printed = json.loads(said.out)
        assert printed["verdict"] == "error"
        wording(printed["error"], *facts)
    else:
        assert gives(said.err, *facts)
        assert "hint: " in said.err or "Usage: " in said.err


def test_a_valid_run_and_all_that_can_be_done_with_it(kingslayer: Kingslayer) -> None:
    """The output, the JSON, the checks of the folder and of the file, and the report agree."""
    said = kingslayer(*RUN, "--nemesis", "pause", "--interval", "0.5", "--seed", "3", "--json")
    printed = json.loads(said.out)
    assert (said.code, printed["verdict"], printed["seed"]) == (0, "valid", 3)
    assert printed["faults"] == [{"kind": "pause", "verified": True}]
    assert list(printed) == [
        "format",
        "verdict", "anomalies", "ops", "faults", "coverage", "engine", "proved", "seconds", "seed", "store", "cause",
        "problems", "error", "shortfall", "reasons", "interrupted", "checks", "errors_without_fault", "promises",
        "evidence",
    ]  # fmt: skip
    again = json.loads(kingslayer("check", "store/latest", "--json").out)
    assert (again["verdict"], again["ops"], again["seed"]) == ("valid", printed["ops"], 3)
    file = kingslayer("check", "store/latest/history.jsonl", "--model", "cas-register")
    assert (file.code, file.out.strip().split(":")[0].split(" ")[0].lower()) == (0, "valid")
    Path("store/latest/report.html").unlink()
    report = kingslayer("report", "store/latest")
    assert report.code == 0
    assert Path(report.out.strip()).is_file()


def test_a_run_has_faults_unless_they_are_switched_off(kingslayer: Kingslayer) -> None:
    """By default a run is one under common faults, and `--nemesis none` has none."""
    usual = json.loads(kingslayer("run", "memory", "--time-limit", "1", "--interval", "0.5", "--json").out)
    assert usual["faults"]
    assert usual["error"] is None
    assert json.loads(kingslayer(*RUN, "--json").out)["faults"] == []


def test_a_run_shows_its_progress_on_stderr(kingslayer: Kingslayer) -> None:
    """Stdout holds the verdict and the report's path; progress, with the seed to replay it, goes to stderr."""
    said = kingslayer(*RUN, "--seed", "5")
    assert said.code == 0
    assert "VALID" in said.out
    report, verdict, replay = said.out.strip().splitlines()[-3:]
    assert gives(verdict, "VALID")
    assert report.endswith("report.html")
    assert replay.startswith("replay: kingslayer run memory:1 ")
    assert "booting memory 1 on 5 nodes" in said.err
    assert "seed 5" in said.err


SIMULATED = "--backend simulated --nodes 3 --time-limit 2 --rate 100 --seed 1"
RUNS_BY_VERDICT = {
    "VALID": f"memory {SIMULATED}",
    "INVALID": f"memory {SIMULATED} --nemesis partition --option bug=stale-reads",
    "UNKNOWN": f"memory {SIMULATED} --nemesis none --workload lock --concurrency 1",
    "ERROR": f"tests.harness.run.test_causes:NeverBoots {SIMULATED}",
}


def test_each_verdict_has_the_exit_code_of_the_manual(kingslayer: Kingslayer) -> None:
    """The first table of verdicts.md holds for whole runs."""
    stated = {
        verdict: int(code) for verdict, code, *_ in table("guides/verdicts.md", "Verdicts: what to do about each")
    }
    assert {name: kingslayer("run", *words.split()).code for name, words in RUNS_BY_VERDICT.items()} == stated


def test_a_lock_with_one_client_is_unknown(kingslayer: Kingslayer) -> None:
    """verdict.json has the cause, the terminal names each check that did not pass, and the report lists all checks."""
    said = kingslayer("run", *RUNS_BY_VERDICT["UNKNOWN"].split())
    summary = msgspec.json.decode(Path("store/latest/verdict.json").read_bytes(), type=Summary)
    assert (summary.verdict, summary.cause, summary.anomalies) == ("unknown", "too-few-operations", ())
    others = {check.name for check in summary.checks if check.result != "passed"}
    assert "mutual exclusion" in others
    assert gives(" ".join(said.out.split()), *others)
    listed = Path("store/latest/report.html").read_text().partition('id="checks"')[2].partition("</section>")[0]
    assert {*re.findall("<tr><td>(.*?)</td>", listed)} == {check.name for check in summary.checks}


def test_the_printed_command_repeats_a_simulated_run(kingslayer: Kingslayer) -> None:
    """The second history is the first one, byte for byte."""
    words = RUNS_BY_VERDICT["INVALID"].split()
    (command,) = re.findall(r"(?m)^replay: kingslayer (.*)", kingslayer("run", *words).out)
    first = Path("store/latest").resolve()
    kingslayer(*shlex.split(command))
    assert not first.samefile("store/latest")
    assert Path("store/latest/history.jsonl").read_bytes() == (first / "history.jsonl").read_bytes()


def test_an_anomaly_is_exit_1(kingslayer: Kingslayer) -> None:
    write_history(*STALE)
    assert kingslayer(*RUN, "--option", "bug=stale-reads").code == 1
    assert "INVALID" in kingslayer(*CHECK).out
    said = kingslayer(*CHECK, "--json")
    assert (said.code, json.loads(said.out)["anomalies"][0]["kind"]) == (1, "stale read")


def test_unknown_is_exit_3(kingslayer: Kingslayer) -> None:
    """What could not be decided within the time is told apart from both."""
    # which of the additions make up what was read is a knapsack problem, and no set of even ones makes an odd sum
    adds = [(process, 2 * 3**process) for process in range(1, 31)]
    invoked = [event(40, process, "invoke", "add", value) for process, value in adds]
    ended = [event(80, process, "ok", "add", value) for process, value in adds]
    reader = [event(60, 0, "invoke", "read"), event(70, 0, "ok", "read", 3**29)]
    Path("h.jsonl").write_bytes(b"\n".join([*invoked, *reader, *ended]) + b"\n")
    said = kingslayer(*CHECK[:-1], "counter", "--time-limit", "0.01", "--json")
    assert (said.code, json.loads(said.out)["verdict"]) == (3, "unknown")


def test_a_half_written_history_is_checked_with_a_warning(kingslayer: Kingslayer) -> None:
    """What a kill left can be checked."""
    write_history(event(40, 1, "invoke", "read"), event(41, 1, "ok", "read", 19), b'{"index":42,"ti')
    path = Path("h.jsonl")
    path.write_bytes(path.read_bytes().rstrip(b"\n"))
    said = kingslayer(*CHECK, "--json")
    assert (said.code, json.loads(said.out)["ops"]["ok"]) == (0, 21)
    assert gives(said.err, "warning", "h.jsonl", "half-written")


def test_a_damaged_run_s_folder_is_told(kingslayer: Kingslayer, wording) -> None:
    """A corrupt run.json names itself; what is no run's folder has no report."""
    kingslayer(*RUN)
    Path("store/latest/run.json").write_text("{")
    assert "cannot read store/latest/run.json: " in kingslayer("check", "store/latest").err
    said = kingslayer("report", ".")
    assert said.code == 2
    wording(said.err)


def test_no_engine_is_exit_4(kingslayer: Kingslayer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where no Docker answers the message says so, and what to do."""
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere/docker.sock")
    monkeypatch.setenv("DOCKER_CONTEXT", "default")
    said = kingslayer("run", "etcd", "--backend", "docker")
    assert said.code == 4
    assert gives(said.err, "backend docker")
    assert "hint: " in said.err


@pytest.mark.parametrize(("as_json", "bug"), [(False, ZeroDivisionError), (True, GeneratorExit)])
def test_a_bug_of_ours_is_exit_5(
    kingslayer: Kingslayer, monkeypatch: pytest.MonkeyPatch, as_json: bool, bug: type[BaseException]
) -> None:
    """The traceback goes to a file that the message names."""

    def crash(*_: object) -> None:
        raise bug("oops")

    monkeypatch.setattr(testbeds, "run", crash)
    said = kingslayer(*RUN, *(["--json"] if as_json else []))
    assert said.code == 5
    assert gives(said.err, "bug", f"{bug.__name__}: oops")
    report = Path(said.err.split("please report it with ")[1].strip())
    assert bug.__name__ in report.read_text()
    report.unlink()
    assert not as_json or json.loads(said.out)["verdict"] == "error"


QUITS = """
import sys
from kingslayer.clusters.systems.memory import Memory

if "{place}" == "import":
    sys.exit(0)

class Quits(Memory):
    def __init__(self, *args):
        super().__init__(*args)
        if "{place}" == "__init__":
            sys.exit(0)
        if "{place}" == "facets":
            self.facets = dict.fromkeys(self.facets, lambda node, options: sys.exit(0))

    async def boot(self, nodes):
        if "{place}" == "boot":
            sys.exit(0)
        await super().boot(nodes)
"""


@pytest.mark.parametrize("place", ["import", "__init__", "facets", "boot"])
def test_code_that_calls_exit_is_an_error(kingslayer: Kingslayer, place: str) -> None:
    """Whatever calls it, the command never ends with exit code 0 and without a verdict."""
    Path(f"quits_{place}.py").write_text(QUITS.replace("{place}", place))
    said = kingslayer(RUN[0], f"quits_{place}:Quits", *RUN[2:])
    assert said.code == (2 if place == "import" else 4)
    assert f"SystemExit: 0 at quits_{place}.py:" in said.err


def test_an_interrupt_is_exit_130(kingslayer: Kingslayer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C before any event loop runs."""

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(testbeds, "run", interrupt)
    said = kingslayer(*RUN, "--json")
    assert (said.code, json.loads(said.out)["error"]) == (130, "interrupted")


@pytest.mark.parametrize(
    ("command", "names"), [("systems", SYSTEMS), ("workloads", every()), ("nemeses", [*FAMILIES, *scenarios.FILES])]
)
def test_lists(kingslayer: Kingslayer, command: str, names: dict[str, Any]) -> None:
    """Each thing there is has one line that begins with its name; what more is told of it is indented below."""
    said = kingslayer(command)
    lines = [line for line in said.out.splitlines() if not line.startswith(" ")]
    assert (said.code, said.err) == (0, "")
    assert [line.split()[0] for line in lines] == list(names)
    assert all(len(line.split()) > 3 for line in lines)


@pytest.mark.parametrize("command", [(), *((name,) for name in cli.commands)])
def test_help(kingslayer: Kingslayer, command: tuple[str, ...]) -> None:
    """Every command explains itself, and each option that it has."""
    said = kingslayer(*command, "--help")
    assert said.code == 0
    assert "Usage: " in said.out


def test_the_version(kingslayer: Kingslayer) -> None:
    """--version is the package's."""
    assert "kingslayer" in kingslayer("--version").out


def test_help_is_light() -> None:
    """--help imports nothing heavy; benchmarks/startup.py tells how quick it is."""
    code = "import sys\nfrom kingslayer.harness.cli.main import main\n"
    code += "sys.argv[1:] = ['--help']\ntry: main()\nfinally: print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    modules = set(done.stdout.splitlines()[-1].split())
    assert "click" in modules
    assert not modules & {"numpy", "rich", "docker", "plotly", "grpc", "jinja2", "pytest"}


def test_a_reader_that_goes_away_is_no_bug() -> None:
    """`kingslayer systems | head -0` says nothing on stderr."""
    read, write = os.pipe()
    os.close(read)
    done = subprocess.run([COMMAND, "systems"], stdout=write, stderr=subprocess.PIPE, text=True)
    os.close(write)
    assert (done.returncode, done.stderr) == (0, "")


def test_try_starts_as_many_nodes_as_a_python_system_needs(kingslayer: Kingslayer, monkeypatch) -> None:
    """A smaller number is an error only if the user has asked for it."""
    monkeypatch.setattr(Memory, "info", replace(info_of(Memory), nodes_min=4))
    assert kingslayer("try", "memory").code == 0
    assert kingslayer("try", "memory", "--nodes=3").code == 2


def test_try_tells_the_mistakes_of_a_system(kingslayer: Kingslayer) -> None:
    """A mistake in the user's code gives its line and exit code 4. A correct system gives 0."""
    wrong = kingslayer("try", "tests.harness.wrong_systems:WrongWrites")
    assert (wrong.code, wrong.out.splitlines()[-1]) == (4, "1 mistake found")
    assert gives(wrong.out, "WRONG", "write", "TypeError", "concatenate")
    assert 'await self.correct.write("key " + value, value)' in wrong.out
    good = kingslayer("try", "memory")
    assert good.code == 0
    assert gives(good.out.splitlines()[-1], "no mistake")
    assert "lock\n  ok     open, acquire, is_held, extend, release, try_acquire, close" in good.out
    assert kingslayer("try", "memory", "--option", "colour=red").code == 2


def test_faults_are_short_where_something_expires() -> None:
    """A killed server is back before the locks that it may have forgotten have ended. --interval overrides that."""

    def interval_s(*words: str) -> float:
        context = run.run.make_context("run", ["memory", *words])
        return run.config("memory", context.params).interval_s

    assert (interval_s("--workload", "lock"), interval_s("--workload", "register")) == (3.0, 6.0)
    assert interval_s("--workload", "lock", "--interval", "8") == 8.0


@pytest.mark.parametrize(("words", "faults"), [("", 3), ("--nemesis kill", 2), ("--interval 6", 1)])
def test_a_short_run_has_several_faults(words: str, faults: int) -> None:
    """Each family has its turn in 12 s, unless the interval is given, as in every replay line."""
    context = run.run.make_context("run", ["memory", "--time-limit", "12", *words.split()])
    assert len(plan_run(run.config("memory", context.params)).steps) == faults


def test_a_missing_report_is_not_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The run of a killed harness has none, and the result says how to write it."""
    summary, history = Summary(verdict="valid", store=str(tmp_path)), History([], "none")
    output.result(summary, history)
    assert f"kingslayer report {tmp_path}" in capsys.readouterr().out
    (tmp_path / "report.html").touch()
    output.result(summary, history)
    assert f"report: {tmp_path / 'report.html'}" in capsys.readouterr().out
