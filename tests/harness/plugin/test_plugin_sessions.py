"""Whole sessions of the pytest plugin: shared machines, the suite, signals, xdist and other plugins."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from time import monotonic, sleep

import pytest

from tests import inner
from tests.wording import gives

pytest_plugins = ["pytester"]

MEMORY = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "-Werror")
LIGHT = ("-p", "no:hypothesispytest")
"""A new process spends more time on importing Hypothesis than on all other modules."""


def eventually(condition: Callable[[], object], limit_s: float = 30.0) -> None:
    """Wait until a condition holds."""
    end = monotonic() + limit_s
    while not condition():
        assert monotonic() < end, "never came true"
        sleep(0.01)


def test_machines_stand(pytester: pytest.Pytester) -> None:
    """All runs of a session use the same machines, and each run has its own seed."""
    pytester.makepyfile("""
        machines, seeds = set(), set()

        def test_runs(cluster, run_workload):
            for _ in range(2):
                seeds.add(run_workload(time_limit=0.2).summary.seed)
                machines.add(tuple(map(id, cluster.nodes.values())))

        def test_another(cluster, run_workload):
            seeds.add(run_workload(time_limit=0.2).summary.seed)
            machines.add(tuple(map(id, cluster.nodes.values())))
            assert (len(machines), len(seeds)) == (1, 3)
    """)
    result = pytester.runpytest(*MEMORY)
    result.assert_outcomes(passed=2)
    result.stdout.fnmatch_lines(["VALID *::test_runs *", "VALID *::test_runs *", "VALID *::test_another *"])


def test_downloads_are_shown(pytester: pytest.Pytester) -> None:
    """Messages about downloads appear at once, although pytest captures the output of tests."""
    pytester.makepyfile(
        slow="""
        from kingslayer.clusters.packages.fetch import progress
        from kingslayer.clusters.systems.memory import Memory

        class Slow(Memory):
            async def boot(self, nodes):
                with progress("making the image"):
                    await super().boot(nodes)
        """,
        test_slow="def test_slow(cluster): cluster.boot()",
    )
    result = inner.run_pytest(pytester, *LIGHT, "--cluster=3", "--cluster-system=slow:Slow")
    result.assert_outcomes(passed=1)
    result.stderr.fnmatch_lines(["cluster: making the image"])


def test_a_boot_by_hand_has_the_options_of_the_session(pytester):
    """Its own arguments override them."""
    pytester.makepyfile("""
        def test_options(cluster):
            cluster.boot(bug="")
            assert cluster.system._bug is object
            cluster.boot()
            assert cluster.system._bug is not object
    """)
    pytester.runpytest(*MEMORY, "--cluster-option=bug=stale-reads").assert_outcomes(passed=1)


def test_cluster_by_hand(pytester: pytest.Pytester) -> None:
    """A test can control the nodes and clients with the fixture `cluster`."""
    pytester.makepyfile("""
        import signal

        def test_by_hand(cluster):
            cluster.boot()
            assert list(cluster.nodes) == ["n1", "n2", "n3"]
            assert (cluster.system.name, cluster.backend.name) == ("memory", "simulated")
            assert cluster.leader() in cluster.nodes
            register = cluster.facet("register", "n1")
            cluster.wait(register.open())
            cluster.wait(register.write("k", 1))
            cluster.wait(cluster.nodes["n1"].signal(signal.SIGKILL))
            assert cluster.wait(cluster.nodes["n1"].state()) == "dead"

        def test_afresh(cluster):
            cluster.boot()
            register = cluster.facet("register", "n1")
            assert cluster.wait(register.read("k")) is None
    """)
    pytester.runpytest(*MEMORY).assert_outcomes(passed=2)


def test_a_client_of_the_cluster_gets_the_options_of_the_command_and_of_boot(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("""
        def options_of_client(cluster, **options):
            cluster.system.facets = {"register": lambda node, options: options}
            return cluster.facet("register", "n1", **options)

        def test_options(cluster):
            cluster.boot(bug="lost-writes")
            assert options_of_client(cluster)["bug"] == "lost-writes"
            assert options_of_client(cluster, bug="none")["bug"] == "none"
            cluster.boot()
            assert options_of_client(cluster)["bug"] == "stale-reads"
    """)
    pytester.runpytest(*MEMORY, "--cluster-option=bug=stale-reads").assert_outcomes(passed=1)


BROKEN = """
    from kingslayer.clusters.systems.memory import Memory

    class Broken(Memory):
        def __init__(self, version="", options=None):
            super().__init__(version, {"bug": "stale-reads"} | (options or {}))
"""
SUITE = ("--pyargs", "kingslayer.workloads.suite", "--cluster-time-limit=0.4", "-v")


def test_suite(pytester: pytest.Pytester) -> None:
    """The shipped suite runs each workload once, under a mix of the faults that are possible or chosen."""
    result = pytester.runpytest(*SUITE, *MEMORY, "-k", "(register or set) and not (txn or scenario)")
    result.assert_outcomes(passed=2, deselected=result.parseoutcomes()["deselected"])
    result.stdout.fnmatch_lines([f"*test_workload?{workload}? PASSED*" for workload in ("register", "set")])
    result.stdout.re_match_lines([r"VALID .* 2/2 faults verified \(\w+,\w+\)"] * 2)
    chosen = pytester.runpytest(*SUITE, *MEMORY, "-k", "register and not txn", "--cluster-nemesis=kill")
    chosen.stdout.fnmatch_lines(["VALID *test_workload?register? * 2/2 faults verified (kill)*"])


def test_matrix(pytester: pytest.Pytester) -> None:
    """With --cluster-matrix the suite runs each workload without faults, and under each family of faults alone."""
    matrix = (*SUITE, *MEMORY, "--cluster-matrix", "-k", "register and not txn")
    result = pytester.runpytest(*matrix)
    result.assert_outcomes(passed=4, deselected=result.parseoutcomes()["deselected"])
    ids = [f"*test_workload?register-{faults}? PASSED*" for faults in ("none", "kill", "partition", "pause")]
    result.stdout.fnmatch_lines(ids)
    chosen = pytester.runpytest(*matrix, "--cluster-nemesis=kill")
    chosen.assert_outcomes(passed=1, deselected=chosen.parseoutcomes()["deselected"])


def test_folder_without_tests(pytester: pytest.Pytester) -> None:
    """In a folder without tests the shipped suite runs, and the command to repeat a failure works."""
    pytester.makepyfile(broken=BROKEN)
    result = pytester.runpytest(
        "--cluster=3",
        "--cluster-system=broken:Broken",
        "--cluster-time-limit=1",
        "-k register and not (txn or scenario)",
    )
    result.assert_outcomes(failed=1, deselected=result.parseoutcomes()["deselected"])
    result.stdout.fnmatch_lines(["no tests *kingslayer.workloads.suite*"])
    shown = re.search(r"^E +pytest (--pyargs .*)$", result.stdout.str(), re.MULTILINE)
    assert shown is not None
    pytester.runpytest(*shlex.split(shown[1])).assert_outcomes(failed=1)
    first, again = [json.loads(path.read_text())["config"] for path in pytester.path.glob("store/*/2*/run.json")]
    assert first == again


def test_no_suite_instead_of_a_given_path(pytester: pytest.Pytester) -> None:
    """The shipped suite does not run if the command line names a path without tests."""
    pytester.makepyfile(broken=BROKEN)
    assert pytester.runpytest(*MEMORY, "broken.py").ret == pytest.ExitCode.NO_TESTS_COLLECTED


def test_suite_on_one_node(pytester: pytest.Pytester) -> None:
    """The suite leaves out faults that need more nodes."""
    result = pytester.runpytest(*SUITE, "--collect-only", "--cluster-matrix", "--cluster=1", *MEMORY[1:])
    assert "register-kill" in result.stdout.str()
    assert "register-partition" not in result.stdout.str()


def test_suite_without_a_cluster(pytester: pytest.Pytester) -> None:
    """Without --cluster each test of the suite is skipped with a hint."""
    result = pytester.runpytest("--pyargs", "kingslayer.workloads.suite", "-rs")
    result.assert_outcomes(skipped=4)
    result.stdout.fnmatch_lines(["SKIPPED *--cluster*"])


def test_suite_begins_with_the_life_cycles(pytester: pytest.Pytester) -> None:
    """They come first without faults, and are left out if the faults are chosen."""
    options = (*SUITE, "--cluster=3", *MEMORY[1:], "--cluster-seed=1")
    pytester.runpytest(*options, "--co", "-q").stdout.fnmatch_lines(
        ["*test_life_cycles?lock?*", "*leader-under-fire-lock*", "*test_workload*"]
    )
    result = pytester.runpytest(*options, "-k", "life_cycles and election")
    assert result.ret == 0
    (verdict,) = pytester.path.glob("store/memory-*-election/2*/verdict.json")
    assert "life cycle: taken by another" in verdict.read_text()
    chosen = pytester.runpytest(*options, "-k", "life_cycles", "--cluster-nemesis=kill")
    assert chosen.ret == pytest.ExitCode.NO_TESTS_COLLECTED


def test_suite_plays_the_scenarios_that_fit(pytester: pytest.Pytester) -> None:
    """The suite says what the other scenarios need, and plays none if the faults are chosen."""
    options = (*SUITE, "--cluster=3", *MEMORY[1:], "--cluster-seed=1", "-k", "wakes-alone or blackout")
    result = pytester.runpytest(*options)
    result.assert_outcomes(passed=1, skipped=1, deselected=result.parseoutcomes()["deselected"])
    result.stdout.fnmatch_lines(["VALID *leader-wakes-alone-register*", "SKIPPED *blackout*power*"])
    assert pytester.runpytest(*options, "--cluster-nemesis=kill").ret == pytest.ExitCode.NO_TESTS_COLLECTED


def test_a_scenario_gets_an_even_cluster_for_its_own_run(pytester: pytest.Pytester) -> None:
    """Later tests have the usual nodes again."""
    pytester.makepyfile("""
        def test_even(run_workload):
            assert run_workload(nemesis="even-split").record.config.nodes == 4

        def test_next(cluster):
            assert len(cluster.nodes) == 3
    """)
    pytester.runpytest("--cluster=3", *MEMORY[1:], "--cluster-seed=1").assert_outcomes(passed=2)


def test_xdist(pytester: pytest.Pytester) -> None:
    """With xdist the seeds, the summary and the tests' ids are the same as without it."""
    pytester.makepyfile("""
        import pytest

        @pytest.mark.xdist_group("a")
        @pytest.mark.parametrize("what", ["x@y", "z"])
        def test_run(run_workload, what):
            run_workload(time_limit=0.5, options={"bug": "stale-reads"})
    """)
    paths = []
    for options in (["-n2", "--dist=loadgroup"], ["-p", "no:xdist"]):
        result = pytester.runpytest("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", *LIGHT, *options)
        result.assert_outcomes(failed=2)
        result.stdout.fnmatch_lines(["*= consistency =*", "INVALID *", "INVALID *"])
        result.stdout.fnmatch_lines(["E * pytest '*::test_run?x@y?' --cluster=3 *"])
        paths.append(sorted(pytester.path.glob("store/memory-1-register/2*/run.json")))
    both = [{json.loads(path.read_text())["config"]["seed"] for path in some} for some in paths]
    assert len(paths[0]) == 2
    assert len(paths[1]) == 4
    assert both[0] == both[1]


def test_xdist_draws_one_seed(pytester: pytest.Pytester) -> None:
    """The workers of xdist use the seed that the header shows, also for the shipped suite."""
    pytester.makepyfile(broken=BROKEN)
    options = (
        "--cluster=3",
        "--cluster-system=broken:Broken",
        "--cluster-time-limit=1",
        "-k register and not (txn or scenario)",
    )
    result = pytester.runpytest("-n1", *LIGHT, *options)
    (header,) = [line for line in result.stdout.lines if line.startswith("cluster: ")]
    result.stdout.fnmatch_lines([f"E * --cluster-seed={header.rpartition(' ')[2]}"])


def test_interrupted(pytester: pytest.Pytester) -> None:
    """Ctrl-C ends the run and the session, after the history so far was checked and stored."""
    pytester.makepyfile("def test_long(run_workload): run_workload(time_limit=60)\ndef test_next(cluster): ...")
    history = pytester.path / "store" / "latest" / "history.jsonl"
    argv = [sys.executable, "-m", "pytest", *LIGHT, *MEMORY]
    with subprocess.Popen(argv, cwd=pytester.path, stdout=subprocess.PIPE, text=True) as process:
        try:
            eventually(lambda: history.exists() and history.stat().st_size > 10_000)
            process.send_signal(signal.SIGINT)
            output, _ = process.communicate(timeout=30)
        finally:
            process.kill()
    assert process.returncode == pytest.ExitCode.INTERRUPTED
    assert gives(output, "stopped early", "UNKNOWN")
    assert json.loads((history.parent / "verdict.json").read_text())["verdict"] == "unknown"


@pytest.mark.parametrize(("name", "backend"), [("SIGINT", {}), ("SIGTERM", {"backend": "simulated"})])
def test_a_signal_after_the_verdict_stops_the_session(pytester, name, backend):
    """The run keeps its verdict, and the next test does not start."""
    pytester.makepyfile(f"""
        import signal
        from kingslayer.reports import html

        def test_run(run_workload, monkeypatch):
            monkeypatch.setattr(html, "render", lambda *_, **__: signal.raise_signal(signal.{name}))
            run_workload(time_limit=0.5, **{backend})

        def test_next(): ...
    """)
    result = pytester.runpytest(*MEMORY)
    result.assert_outcomes(passed=1)
    assert result.ret == pytest.ExitCode.INTERRUPTED


def test_timed_out(pytester: pytest.Pytester) -> None:
    """After pytest-timeout has interrupted a run, the next test can use the same machines."""
    pytester.makepyfile("""
        import pytest

        @pytest.mark.timeout(0.5, method="signal")
        def test_slow(run_workload):
            run_workload(time_limit=100_000, rate=1000)

        def test_next(run_workload):
            assert run_workload(time_limit=0.3).summary.verdict == "valid"
    """)
    pytester.runpytest(*MEMORY).assert_outcomes(failed=1, passed=1)


def test_conftest_with_the_same_option(pytester: pytest.Pytester) -> None:
    """A conftest that defines --cluster, too, gets an error with a hint, and works with -p no:kingslayer."""
    pytester.makeconftest("def pytest_addoption(parser): parser.addoption('--cluster', action='store_true')")
    pytester.makepyfile("def test_own(pytestconfig): assert pytestconfig.getoption('cluster')")
    result = pytester.runpytest()
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(
        [
            "ERROR: *conftest*option*kingslayer*",
            "  hint: *no:kingslayer",
        ]
    )
    pytester.runpytest("-p", "no:kingslayer", "--cluster").assert_outcomes(passed=1)


def test_other_errors_of_conftests(pytester: pytest.Pytester) -> None:
    """The plugin does not change other errors of a conftest."""
    pytester.makeconftest("def pytest_addoption(parser): raise ValueError('their own')")
    result = pytester.runpytest()
    result.stderr.fnmatch_lines(["*ValueError: their own"])


def test_a_single_workload_gets_every_family(pytester: pytest.Pytester) -> None:
    """Its run is longer than usual then."""
    pytester.makepyfile(
        locks="""
        from kingslayer.clusters.systems.coordinator.system import Coordinator

        class Locks(Coordinator):
            remove = None  # it needs the facet membership

            def __init__(self, *args):
                super().__init__(*args)
                self.facets = {"lock": self.facets["lock"]}
        """
    )
    options = ("--cluster-system=locks:Locks", "--cluster-backend=simulated", "--cluster-rate=30", "--cluster-seed=1")
    pytester.runpytest("--cluster=3", *options, "-k", "test_workload[lock]").assert_outcomes(passed=1)
    record = json.loads((pytester.path / "store/latest/run.json").read_text())
    assert {step["kind"] for step in record["schedule"]["steps"]} == {*record["config"]["nemesis"]}
    assert len(record["config"]["nemesis"]) > 4


def test_a_project_whose_own_tests_do_not_load_is_told_the_way_out(pytester: pytest.Pytester) -> None:
    """Its packages are often in another environment than kingslayer."""
    pytester.makepyfile(test_own="import not_installed_here")
    result = pytester.runpytest("--cluster=3", "--cluster-backend=simulated", "--cluster-system=coordinator")
    result.stdout.fnmatch_lines(["hint: *--pyargs kingslayer.workloads.suite"])
