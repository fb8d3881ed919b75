"""The pytest plugin as users see it: inner sessions of pytest that test the system `memory`."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.wording import gives

pytest_plugins = ["pytester"]

HEAVY = (
    "numpy",
    "asyncio",
    "docker",
    "grpc",
    "click",
    "kingslayer.harness.cluster.testbeds",
    "kingslayer.history.history",
)
MEMORY = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "-Werror")

ONE_RUN = """
    def test_register(run_workload):
        assert run_workload(time_limit=1).summary.ops.ok > 20
"""
BROKEN = """
    def test_broken(run_workload):
        run_workload("register", time_limit=1, options={"bug": "stale-reads"})
"""


def configs(pytester: pytest.Pytester) -> list[dict[str, Any]]:
    """Return the configurations of all runs in the store, the oldest first."""
    records = sorted(pytester.path.glob("store/*/2*/run.json"), key=lambda path: path.parent.name)
    return [json.loads(path.read_text())["config"] for path in records]


def test_nothing_heavy_without_a_cluster(pytester: pytest.Pytester) -> None:
    """Without --cluster the plugin imports only pytest, and tests that need a cluster are skipped with a hint."""
    pytester.makepyfile(f"""
        import sys

        def test_modules():
            assert [name for name in {HEAVY!r} if name in sys.modules] == []

        def test_register(run_workload):
            run_workload("register")

        def test_machines(cluster): ...
    """)
    # in a process of its own, without the plugins that import such things themselves
    others = [f"-pno:{name}" for name in ("anyio", "cacheprovider", "hypothesispytest", "xdist")]
    result = pytester.runpytest_subprocess("-rs", *others)
    result.assert_outcomes(passed=1, skipped=2)
    result.stdout.fnmatch_lines(["SKIPPED *cluster*--cluster=N*"])
    result.stdout.no_fnmatch_line("*consistency*")


def test_simulated_runs_need_no_cluster(pytester: pytest.Pytester) -> None:
    """A test can try many seeds in virtual time. Real machines are chosen by options only."""
    pytester.makepyfile("""
        import pytest
        from kingslayer.api.errors import AnomalyFound, UsageError

        RUNS = dict(system="memory", backend="simulated", seeds=3, seed=5, time_limit=2)

        def test_valid(run_workload):
            assert run_workload("lock", **RUNS).summary.seed == 5

        def test_bug(run_workload):
            with pytest.raises(AnomalyFound, match="kingslayer run memory:1 .* --seed 5 "):
                run_workload("lock", options={"bug": "lock-double-grant"}, **RUNS)
    """)
    pytester.runpytest("-Werror").assert_outcomes(passed=2)
    pytester.makepyfile("""
        import pytest
        from kingslayer.api.errors import UsageError

        def test_wrong(run_workload):
            with pytest.raises(UsageError, match='add backend="simulated"'):
                run_workload(seeds=3)
    """)
    pytester.runpytest(*MEMORY).assert_outcomes(passed=1)


def test_valid_run(pytester: pytest.Pytester) -> None:
    """A valid run passes, and the header, the summary and the JUnit properties describe it."""
    pytester.makepyfile(ONE_RUN)
    result = pytester.runpytest(*MEMORY, "--junitxml=junit.xml")
    result.assert_outcomes(passed=1)
    lines = ["cluster: memory 1, 3 nodes, *, seed 7", "*= consistency =*"]
    lines += ["VALID * test_valid_run.py::test_register * ok, no faults, * s * store/memory-1-*/report.html"]
    result.stdout.fnmatch_lines(lines)
    found = ElementTree.parse(pytester.path / "junit.xml").iter("property")
    properties = {str(each.get("name")): str(each.get("value")) for each in found}
    assert properties["kingslayer.verdict"] == "valid"
    assert properties["kingslayer.system"] == "memory:1"
    assert int(properties["kingslayer.seed"]) == configs(pytester)[0]["seed"]
    assert Path(properties["kingslayer.store"], "history.jsonl").exists()


def test_anomaly_fails_the_test(pytester: pytest.Pytester) -> None:
    """An anomaly fails the test with its witness, the report and commands to repeat it, but without a traceback."""
    pytester.makepyfile(BROKEN)
    result = pytester.runpytest(*MEMORY)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "E * kingslayer.api.errors.AnomalyFound: stale read on key k*",
            "E * INVALID: anomal*",
            "E * start * end * process * node * operation * outcome",
            "E * report: store/memory-1-register/*/report.html",
            "E * next: kingslayer shrink store/memory-1-register/* --anomaly 1",
            "E * pytest *::test_broken --cluster=3 --cluster-system=memory:1 *--cluster-seed=7",
            "INVALID *::test_broken *",
        ]
    )
    assert result.stdout.str().split("= consistency =")[0].count("operation  ") == 1
    (failure,) = result.reprec.getfailures()  # type: ignore[attr-defined]
    assert gives(failure.longrepr.reprcrash.message.splitlines()[0], "stale read", "k0"), "it is the summary line"
    for ours in ("*plugin/session.py*", "*standing.py*", "*runner.py*"):
        result.stdout.no_fnmatch_line(ours)


def test_pasted_line_replays(pytester: pytest.Pytester) -> None:
    """The command that a failed test shows runs that test alone, with the same seed and the same faults."""
    pytester.makepyfile("""
        import pytest

        def test_first(run_workload):
            run_workload(time_limit=1)

        @pytest.mark.parametrize("what", ["a b@c"])
        def test_broken(run_workload, what):
            run_workload(nemesis="partition,kill", time_limit=1, options={"bug": "stale-reads"})
    """)
    shown = pytester.runpytest(*MEMORY).stdout.str()
    pasted = re.search(r"^E +pytest (.*)$", shown, re.MULTILINE)
    assert pasted is not None
    pytester.runpytest(*shlex.split(pasted[1])).assert_outcomes(failed=1)
    first, broken, again = configs(pytester)
    assert broken == again
    assert first["seed"] != broken["seed"]


def test_inconclusive_fails_the_test(pytester: pytest.Pytester) -> None:
    """A run in which hardly any operation succeeded fails the test."""
    pytester.makepyfile("""
        def test_few(run_workload):
            run_workload("lock", time_limit=0.1, concurrency=1, nemesis="none", options={"keys": "1"})
    """)
    result = pytester.runpytest(*MEMORY)
    result.assert_outcomes(failed=1)
    said = [
        "E * kingslayer.api.errors.Inconclusive: ERROR: *",
        "E *verdict* 10*",
        "ERROR * no faults*",
    ]
    result.stdout.fnmatch_lines(said)


def test_cluster_that_never_gets_healthy(pytester: pytest.Pytester) -> None:
    """A system that does not start fails the test as inconclusive, with the system's own message and hint."""
    pytester.makepyfile(
        sick="""
        from kingslayer.clusters.systems.memory import Memory
        from kingslayer import ClusterError

        class Sick(Memory):
            async def boot(self, nodes):
                raise ClusterError("n2 never got healthy", "the disk of n2 is full")
    """,
        test_sick=ONE_RUN,
    )
    result = pytester.runpytest("--cluster=3", "--cluster-system=sick:Sick")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        ["E *Inconclusive: ERROR: n2 never got healthy", "E * hint: the disk of n2 is full", "ERROR * 0 ok, no faults*"]
    )
    result.stdout.no_fnmatch_line("*standing.py*")


WRONG = [
    ({"cluster": "0"}, ["--cluster=0"]),
    ({"cluster": "few"}, ["--cluster=few"]),
    ({"cluster-system": "nope"}, ["nope"]),
    ({"cluster-system": "memory:9"}, ["memory", 9]),
    ({"cluster-system": "no_such_module:System"}, ["no_such_module:System"]),
    ({"cluster-backend": "nope"}, ["nope"]),
    ({"cluster-backend": "netns"}, ["memory", "netns"]),
    ({"cluster-nemesis": "nope"}, ["nope"]),
    ({"cluster": "1", "cluster-nemesis": "partition"}, ["partition", 2, 1]),
    ({"cluster-facet": "lock"}, ["--cluster-facet=lock", "NAME=VALUE"]),
    ({"cluster-time-limit": "nan"}, ["--cluster-time-limit=nan"]),
    ({"cluster": "300"}, ["--cluster=300"]),
]


@pytest.mark.parametrize(("values", "facts"), WRONG)
def test_wrong_values(values: dict[str, str], facts, pytester: pytest.Pytester, wording) -> None:
    """A wrong value of an option is a usage error that names the option and has a hint."""
    given = {"cluster": "3", "cluster-system": "memory", "cluster-time-limit": "1", "cluster-store": "store"}
    with wording.raises(pytest.UsageError, "hint:", *facts):
        pytester.parseconfigure(*(f"--{name}={value}" for name, value in (given | values).items()))


def test_wrong_value_ends_the_session(pytester: pytest.Pytester) -> None:
    """A wrong value of an option ends the session before any test runs, without a traceback."""
    pytester.makepyfile(ONE_RUN)
    result = pytester.runpytest("--cluster=0", *MEMORY[1:])
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["ERROR: *--cluster=0*", "  hint: *"])
    assert "Traceback" not in result.stderr.str() + result.stdout.str()


def test_surroundings_fail(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a Docker engine the session ends at once, with a hint."""
    monkeypatch.setenv("DOCKER_HOST", f"unix://{pytester.path}/nothing")
    pytester.makepyfile(ONE_RUN)
    result = pytester.runpytest("--cluster=3", "--cluster-backend=docker")
    assert result.ret == 4
    result.stderr.fnmatch_lines(["Exit: *backend docker*", "  hint: *"])
    assert "Traceback" not in result.stderr.str() + result.stdout.str()


def test_machines_fail(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    """The session ends if the machines cannot start."""
    pytester.makepyfile(ONE_RUN + "    def test_next(cluster): ...")
    monkeypatch.setattr("kingslayer.clusters.backends.in_process.NODES_MAX", 2)
    result = pytester.runpytest("--cluster=3", "--cluster-system=memory")
    result.assert_outcomes()
    result.stdout.fnmatch_lines(["!* 3 nodes*", "  hint: *"])


def test_wrong_names_in_a_test(pytester: pytest.Pytester) -> None:
    """A test with a wrong name of a workload, option or fault fails with a message and no traceback."""
    pytester.makepyfile("""
        def test_workload(run_workload):
            run_workload("nope")

        def test_option(run_workload):
            run_workload(options={"bug": "nope"})

        def test_nemesis(run_workload):
            run_workload(nemesis="nope")
    """)
    result = pytester.runpytest(*MEMORY)
    result.assert_outcomes(failed=3)
    messages = ("*workload*'nope'*", "*bug=nope*", "*fault*'nope'*")
    result.stdout.fnmatch_lines([f"E * kingslayer.api.errors.UsageError: {message}" for message in messages])
    result.stdout.no_fnmatch_line("*standing.py*")


def test_ini_twins(pytester: pytest.Pytester) -> None:
    """Every option can stand in the ini file, and the command line overrides it."""
    pytester.makeini("""
        [pytest]
        cluster = 4
        cluster_system = memory
        cluster_backend = simulated
        cluster_nemesis = kill
        cluster_time_limit = 0.4
        cluster_seed = 11
        cluster_store = kept
    """)
    pytester.makepyfile("def test_register(run_workload): run_workload()")
    result = pytester.runpytest("--cluster-seed=12", "--cluster-store=store")
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["cluster: memory 1, 4 nodes, *, seed 12"])
    (config,) = configs(pytester)
    assert (config["nemesis"], config["time_limit_s"], config["nodes"]) == (["kill"], 0.4, 4)
    pytester.runpytest().assert_outcomes(passed=1)
    assert (pytester.path / "kept" / "latest").exists()


def test_paths_for_clusters(pytester: pytest.Pytester) -> None:
    """With cluster_testpaths, --cluster runs only those paths, unless the command line names others."""
    pytester.makeini("[pytest]\ncluster_testpaths = suite\ncluster_system = memory")
    pytester.makepyfile(test_unit="def test_unit(): ...")
    pytester.mkdir("suite").joinpath("test_suite.py").write_text("def test_suite(cluster): cluster.boot()")
    assert "test_unit.py" not in pytester.runpytest("--cluster=3").stdout.str()
    assert "test_suite.py" not in pytester.runpytest("--cluster=3", "test_unit.py").stdout.str()
    pytester.runpytest().assert_outcomes(passed=1, skipped=1)


def test_pytest_does_not_compile_our_modules_again(pytester):
    pytester.makepyfile("""
        from kingslayer.text import time_format

        def test_only_the_users_module_is_rewritten():
            assert "@pytest_ar" in globals()
            assert "@pytest_ar" not in vars(time_format)
    """)
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
