"""The fixture `experiment` on the simulator: what a test can do in its block, and what becomes of a failure."""

from __future__ import annotations

import json
import re
import textwrap
from pathlib import Path

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.shrink.failure import read_failure
from kingslayer.harness.cluster.experiment import running
from kingslayer.harness.run.problems import end_event, has_completed
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.stored_runs import check_run

pytest_plugins = ["pytester"]

HEAD = """
import functools
import pytest
from kingslayer import Broken, Task, UsageError

@pytest.fixture
def simulated(experiment):
    return functools.partial(experiment, system="coordinator", backend="simulated", nodes=3)
"""

OLD_LEADER = """
def test_it(simulated):
    with simulated("register", options={"bug": "%s"}) as run:
        old = run.leader()
        assert run.client(old).write("x", 1)
        with run.partition(old):
            with run.pause(old):
                new = run.client(run.leader(but=old))
                run.eventually(lambda: new.write("x", 2))
            run.client(old).read("x")
"""


class Played:
    """An inner session of pytest with the tests in some text, and the runs that it has stored."""

    def __init__(self, pytester, text, *arguments):
        pytester.makepyfile(test_it=HEAD + textwrap.dedent(text))
        before = {*pytester.path.glob("store/*/2*")}
        self.result = pytester.runpytest("--cluster-seed=1", *arguments)
        self.output = self.result.stdout.str()
        self.runs = [RunFolder(path) for path in sorted({*pytester.path.glob("store/*/2*")} - before)]

    @property
    def run(self):
        (run,) = self.runs
        return run

    def kinds(self):
        return [anomaly.kind for anomaly in self.run.summary().anomalies]

    def report(self):
        return (self.run.path / "report.html").read_text()


def passes(pytester, text):
    played = Played(pytester, text)
    played.result.assert_outcomes(passed=1)
    assert {run.summary().verdict for run in played.runs} == {"valid"}
    return played


def test_a_correct_server_passes_with_its_faults_verified(pytester):
    played = passes(pytester, OLD_LEADER % "none")
    assert [(fault.kind, fault.verified) for fault in played.run.summary().faults] == [
        ("partition", True),
        ("pause", True),
    ]
    assert [step.kind for step in played.run.record().schedule.steps] == ["partition", "pause"]


def test_the_checkers_judge_the_requests_of_the_test(pytester):
    played = Played(pytester, OLD_LEADER % "read-by-belief")
    played.result.assert_outcomes(failed=1)
    assert "stale read" in played.kinds()
    assert "pytest test_it.py::test_it --cluster-seed=1" in played.output
    assert "kingslayer shrink" not in played.output + played.report()


def test_a_simulated_experiment_repeats_exactly_and_takes_no_time_between_calls(pytester):
    text = OLD_LEADER % "none" + "        now_s = run.now_s; __import__('time').sleep(0.05); assert run.now_s == now_s"
    first, second = (passes(pytester, text).run.path / "history.jsonl" for _ in range(2))
    assert first.read_bytes() == second.read_bytes()


def test_a_failed_assertion_is_recorded_under_its_faults(pytester):
    played = Played(
        pytester,
        """
        def test_it(simulated):
            with simulated("register") as run:
                old = run.leader()
                with run.partition(old), run.clock("n2", offset_s=-60):
                    assert run.client(old).write("x", 1), "no <write>"
        """,
    )
    played.result.assert_outcomes(failed=1)
    summary = played.run.summary()
    history = played.run.history()
    (anomaly,) = summary.anomalies
    moment_ns = history.events[anomaly.witness[0]].time

    assert (summary.verdict, anomaly.kind) == ("invalid", "failed test")
    assert [fault.active_ns <= moment_ns <= fault.heal_ns for fault in history.faults] == [True, True]
    assert "no &lt;write&gt;" in played.report()
    assert check_run(played.run.path, print)[0].verdict == "invalid"
    with pytest.raises(UsageError, match="only its test") as refusal:
        read_failure(played.run.path, "", print)
    assert "test_it.py::test_it" in refusal.value.hint


def test_an_assertion_that_the_test_catches_is_no_anomaly(pytester):
    passes(
        pytester,
        """
        def test_it(simulated):
            with simulated("register") as run:
                with pytest.raises(AssertionError), run.pause("n1", "n2", "n3"):
                    assert run.client("n1").write("x", 1)
                run.eventually(lambda: run.client(run.leader()).write("x", 2))
        """,
    )


def test_any_other_exception_stays_the_tests_own(pytester):
    played = Played(
        pytester,
        """
        def test_it(simulated):
            with simulated("register") as run, run.kill("n1"):
                {}["oops"]
        """,
    )
    played.result.assert_outcomes(failed=1)
    played.result.stdout.fnmatch_lines(["FAILED*KeyError: 'oops'*"])
    assert (played.run.summary().verdict, played.kinds()) == ("error", [])
    assert all(fault.gone for fault in played.run.history().faults)


@pytest.mark.parametrize(
    ("wait", "seen"),
    [
        ("run.leader(within_s=2)", "n1 gives no answer"),
        ("run.wait_for_log('never', 'n3', within_s=2)", "n3 logged"),
        ("run.eventually(lambda: run.client('n3').write('x', 1), within_s=2)", "last saw: <"),
    ],
)
def test_a_wait_that_times_out_says_what_it_saw(pytester, wait, seen):
    played = Played(
        pytester,
        f"""
        def test_it(simulated):
            with simulated("register") as run:
                run.kill("n1", "n2", "n3")
                {wait}
        """,
    )
    played.result.assert_outcomes(failed=1)
    assert played.kinds() == ["failed test"]
    assert seen in played.run.summary().anomalies[0].summary


@pytest.mark.parametrize(
    ("partition", "links"),
    [
        ('"n1"', {"n1>n2", "n1>n3", "n2>n1", "n3>n1"}),
        ('"n1", "n2"', {"n1>n2", "n2>n1"}),
        ('"n1", others="n3"', {"n1>n3", "n3>n1"}),
        ('["n1", "n2"], ["n3"]', {"n1>n3", "n2>n3", "n3>n1", "n3>n2"}),
        ('links=[("n1", "n2"), ("n1", "n3")]', {"n1>n2", "n1>n3"}),
    ],
)
def test_a_partition_cuts_the_links_that_it_names(pytester, partition, links):
    played = passes(
        pytester,
        f"""
        def test_it(simulated):
            with simulated("register") as run:
                run.partition({partition})
        """,
    )
    (fault,) = played.run.history().faults
    dropped = fault.links("unheard")
    assert {f"{sender}>{receiver}" for receiver in dropped for sender in dropped[receiver]} == links
    assert fault.verified


def test_rounds_repeat_steps_and_members_come_and_go(pytester):
    played = passes(
        pytester,
        """
        def test_it(simulated):
            with simulated("register") as run:
                for number in run.rounds(3):
                    assert run.eventually(lambda: run.client(run.leader()).write("x", number))
                    run.kill(run.leader())
                run.heal()
                run.wait_for_recovery()
                run.remove("n3")
                run.add("n3")
                assert run.eventually(lambda: run.client("n3").read("x")).value == 3
        """,
    )
    assert [fault.kind for fault in played.run.summary().faults] == ["kill", "kill", "kill", "operate", "operate"]


@pytest.mark.parametrize(
    ("workload", "steps"),
    [
        (
            "lock",
            """
            grant = client.try_acquire("x", ttl_s=20).value
            other = run.client(run.leader())
            assert other.try_acquire("x", 5).refused
            with run.pause(run.leader()):
                assert not other.try_acquire("y", 5).refused
            run.wait_for_recovery()
            assert client.extend(grant, 20) and client.release(grant)
            assert client.release(grant).refused
            assert other.try_acquire("x", 1).value.token > grant.token
            """,
        ),
        ("register", '\nassert client.write("x", 1) and client.cas("x", 2, 3).refused'),
        (
            "election",
            """
            won = client.campaign("e", "me", 5).value
            assert client.leader("e").value == won
            assert client.renew("e", won) and client.resign("e", won)
            """,
        ),
        (
            "lease",
            """
            lease = client.grant(2).value
            assert client.attach("k", "v", lease.id)
            assert client.read("k").value == "v"
            run.sleep(8)
            assert client.read("k").value is None
            assert client.keep_alive(lease).refused
            """,
        ),
        (
            "task-claim",
            """
            assert client.submit(Task("mine", timeout_s=10, retries_max=2))
            claim = client.claim("w", task="mine").value
            assert client.claim("v", task="mine").refused
            assert run.client(run.leader()).complete(claim, 5)
            """,
        ),
    ],
)
def test_a_client_has_the_operations_of_its_primitive(pytester, workload, steps):
    head = f"def test_it(simulated):\n    with simulated({workload!r}, load=False) as run:\n"
    body = "client = run.client(run.leader())" + textwrap.dedent(steps)
    passes(pytester, head + textwrap.indent(body, " " * 8))


def test_without_load_no_request_is_open_when_the_block_begins(pytester):
    played = passes(
        pytester,
        """
        def test_it(simulated):
            with simulated("lock", load=False) as run:
                run.client(run.leader()).try_acquire("mine", ttl_s=1)
        """,
    )
    events = [op for op in played.runs[0].history().events if type(op.process) is int]
    before = events[: [op.key for op in events].index("mine")]
    assert 0 < 2 * sum(op.type == "invoke" for op in before) == len(before)


def test_the_calls_of_an_own_client_are_recorded_and_judged(pytester):
    played = Played(
        pytester,
        """
        class Cache:
            def __init__(self):
                self.values = {}
            async def write(self, key, value):
                self.values.setdefault(key, value)
            async def read(self, key):
                return self.values.get(key)

        def test_it(simulated):
            with simulated("register") as run:
                client = run.client("n1", through=Cache())
                assert client.write("x", 1) and client.write("x", 2)
                assert client.read("x")
        """,
    )
    played.result.assert_outcomes(failed=1)
    assert played.kinds() == ["stale read"]


def test_several_members_leave_and_come_back_around_a_kill(pytester):
    played = passes(
        pytester,
        """
        def test_it(simulated):
            with simulated("register", nodes=5) as run:
                run.remove("n5", "n4")
                with run.kill("n1"):
                    run.leader(but="n1")
                run.add("n4", "n5")
        """,
    )
    assert played.run.history().faults[0].params["evidence"]["members"] == ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    "steps", ["run.fault('membership', 'n1', 'n2')", "run.kill('n3'); run.fault('membership', 'n3')"]
)
def test_a_fault_that_hits_other_nodes_than_the_test_has_named_is_an_error(pytester, steps):
    played = Played(pytester, f"def test_it(simulated):\n    with simulated() as run:\n        {steps}")
    played.result.assert_outcomes(failed=1)
    assert played.run.summary().verdict == "error"
    assert "has hit" in played.output
    assert "report.html" in played.output


def test_a_mistake_in_an_own_client_is_the_tests_exception(pytester):
    played = Played(
        pytester,
        """
        class Misspelt:
            async def write(self, key, value):
                return nowhere

        def test_it(simulated):
            with simulated("register") as run:
                run.client("n1", through=Misspelt()).write("x", 1)
        """,
    )
    played.result.assert_outcomes(failed=1)
    played.result.stdout.fnmatch_lines(["FAILED*NameError*"])


def test_a_failed_read_does_not_look_like_a_key_without_a_value(pytester):
    passes(
        pytester,
        """
        def test_it(simulated):
            with simulated("register") as run, run.remove("n3"):
                answer = run.client("n3").read("x")
                with pytest.raises(AssertionError, match="no value"):
                    answer.value
        """,
    )


def test_a_proof_that_was_true_before_its_fault_gets_a_warning(pytester):
    played = passes(
        pytester,
        """
        import kingslayer

        @kingslayer.fault
        async def nothing(node):
            pass

        @nothing.took
        async def always(node):
            return True

        def test_it(simulated):
            with simulated("register") as run, pytest.warns(match="may have done nothing"):
                run.fault(nothing, "n1")
        """,
    )
    assert not played.run.summary().faults[0].verified


def test_an_own_client_may_store_its_keys_elsewhere(pytester):
    passes(
        pytester,
        """
        class Elsewhere(dict):
            async def write(self, key, value):
                self[key] = value

        def test_it(simulated):
            with simulated("register") as run:
                assert run.client("n1", through=Elsewhere()).write("x", 1)
        """,
    )


@pytest.mark.parametrize(
    ("call", "named"),
    [
        ("run.kill('n9')", "n9"),
        ("run.kill()", "at least one node"),
        ("run.fault('meteor', 'n1')", "meteor"),
        ("run.partition(links=[('n1', 'n1')])", "different machines"),
        ("run.fault('operate', 'n1')", "remove"),
        ("run.client('db')", "db"),
        ("run.add('n4')", "n4"),
        ("assert run.start(run.client('n1').write, 'x', 1)", "neither true nor false"),
        ("run.wait_for_log('(')", "regular expression"),
    ],
)
def test_a_wrong_call_is_refused_before_the_history_has_it(pytester, call, named):
    played = passes(
        pytester,
        f"""
        def test_it(simulated):
            with simulated() as run, pytest.raises(UsageError, match={named!r}):
                {call}
        """,
    )
    assert not played.run.history().faults


def test_an_experiment_on_real_nodes_is_skipped_without_a_cluster(pytester):
    played = Played(pytester, "def test_it(experiment):\n    with experiment(): pass")
    played.result.assert_outcomes(skipped=1)


def test_an_experiment_without_its_block_is_an_error(pytester):
    played = Played(pytester, "def test_it(simulated):\n    simulated(checks=lambda run: False)")
    assert played.result.ret == pytest.ExitCode.TESTS_FAILED
    assert "with experiment(" in played.output


# Own checks

RUN = 'run_workload("register", system="coordinator", backend="simulated", nodes=3, time_limit=6, rate=20, %s)'


def test_what_an_own_check_finds_is_an_anomaly_with_its_operations(pytester):
    played = Played(
        pytester,
        f"""
        def no_write_during_a_fault(run):
            assert {{*run.logs}} == {{"n1", "n2", "n3"}}
            for write in run.requests.ok("write"):
                if any(fault.overlaps(write) for fault in run.faults):
                    yield Broken("a write got through", write)

        def test_it(run_workload):
            {RUN % 'nemesis="pause", interval=1, checks=[no_write_during_a_fault]'}
        """,
    )
    played.result.assert_outcomes(failed=1)
    anomaly = played.run.summary().anomalies[0]
    events = played.run.history().events

    assert {*played.kinds()} == {"failed check"}
    assert [(events[index].f, events[index].type) for index in anomaly.witness] == [
        ("write", "invoke"),
        ("write", "ok"),
    ]
    assert "no_write_during_a_fault" in anomaly.summary
    assert "a write got through" in played.report()
    assert check_run(played.run.path, print)[0].verdict == "invalid"
    with pytest.raises(UsageError, match="test"):
        read_failure(played.run.path, "", print)


@pytest.mark.parametrize(
    ("body", "verdict"),
    [
        ("assert run.requests.ok('read')", "valid"),
        ("return True", "valid"),
        ("return []", "valid"),
        ("assert not run.faults", "invalid"),
        ("return False", "invalid"),
        ("return 'wrong'", "invalid"),
        ("return 1 / 0", "unknown"),
        ("yield 5", "unknown"),
        ("return run.requests.ok('wirte')", "unknown"),
    ],
)
def test_a_run_is_valid_only_if_its_own_check_has_passed(pytester, body, verdict):
    played = Played(
        pytester,
        f"""
        def check(run):
            {body}

        def test_it(simulated):
            with simulated(checks=[check]) as run, run.pause("n1"):
                pass
        """,
    )
    played.result.assert_outcomes(**{"passed" if verdict == "valid" else "failed": 1})
    assert played.run.summary().verdict == check_run(played.run.path, print)[0].verdict == verdict


def test_an_own_check_is_refused_a_log_that_was_cut(pytester):
    played = Played(
        pytester,
        """
        from kingslayer.harness.run import store

        def no_error_is_logged(run):
            assert not any("no such line" in log for log in run.logs.values())

        def test_it(simulated, monkeypatch):
            monkeypatch.setattr(store, "LOG_BYTES", 8)
            with simulated(checks=[no_error_is_logged]) as run, run.pause("n1"):
                pass
        """,
    )
    played.result.assert_outcomes(failed=1)
    assert played.run.summary().verdict == "unknown"
    assert "log_patterns" in played.output


def test_a_wait_for_a_function_that_only_asserts_ends_when_it_passes(pytester):
    """A condition whose result is None still waits."""
    played = Played(
        pytester,
        """
        def test_it(simulated):
            with simulated() as run:
                answers = [None, None, 7, 1, 2]
                assert run.eventually(lambda: answers.pop(0)) == 7

                def is_second():
                    assert answers.pop(0) == 2

                run.eventually(is_second)
                assert not answers
        """,
    )
    played.result.assert_outcomes(passed=1)


def test_own_checks_see_each_seed(pytester):
    played = Played(
        pytester,
        f"""
        seen = []
        def test_it(run_workload):
            {RUN % 'nemesis="none", seed=1, seeds=5, checks=lambda run: seen.append(run) or len(seen) < 3'}
        """,
    )
    played.result.assert_outcomes(failed=1)
    assert [(run.record().config.seed, run.summary().verdict) for run in played.runs] == [
        (1, "valid"),
        (2, "valid"),
        (3, "invalid"),
    ]


@pytest.mark.parametrize(
    ("ending", "verdict"),
    [
        ("assert False, 'my own rule'", "invalid"),
        ("raise KeyError('my own rule')", "unknown"),
        ("pytest.skip()", "valid"),
    ],
)
def test_a_run_is_never_valid_beside_its_failed_test(pytester, ending, verdict):
    played = Played(
        pytester,
        f"""
        def test_it(run_workload):
            {RUN % 'nemesis="none"'}
            {ending}
        """,
        "--junitxml=out.xml",
    )
    assert json.loads((played.run.path / "verdict.json").read_text())["verdict"] == verdict
    assert f'name="kingslayer.verdict" value="{verdict}"' in Path("out.xml").read_text()
    assert ("my own rule" in played.report()) == (verdict != "valid")
    assert "without = " not in played.report()


def test_a_known_bug_does_not_excuse_a_failed_test(pytester):
    pytester.makefile(".toml", known='[[known]]\nsystem = "coordinator"\nkind = "failed test"\nnote = "x"')
    played = Played(pytester, "def test_it(simulated):\n    with simulated():\n        assert False")
    played.result.assert_outcomes(failed=1)


IN_FIXTURE = """
@pytest.fixture
def run(simulated):
    with simulated("register") as run:
        yield run

def test_it(run):
    %s
"""


@pytest.mark.parametrize(
    ("text", "verdict", "outcomes"),
    [
        (IN_FIXTURE % "assert False", "invalid", {"failed": 1}),
        (IN_FIXTURE % "raise KeyError", "error", {"failed": 1}),
        (IN_FIXTURE % "pytest.skip()", "valid", {"skipped": 1}),
        (
            "@pytest.mark.xfail\ndef test_it(simulated):\n    with simulated(): pass\n    assert False",
            "invalid",
            {"xfailed": 1},
        ),
        ("def test_it(simulated):\n    with simulated(): pass\n    assert False, '\\udcf6'", "invalid", {"failed": 1}),
        ("def test_it(simulated):\n    with simulated(): raise KeyError('\\udcf6')", "error", {"failed": 1}),
        ("def test_it(simulated):\n    simulated().__enter__()", "valid", {"passed": 1}),
    ],
    ids=["fixture", "exception", "skip", "xfail", "odd bytes", "odd exception", "left open"],
)
def test_a_run_says_how_its_test_has_failed_and_pytest_reports_that_once(pytester, text, verdict, outcomes):
    played = Played(pytester, text)
    assert (played.run.summary().verdict, played.result.parseoutcomes()) == (verdict, outcomes)


@pytest.mark.parametrize(
    ("mark", "is_finished"),
    [
        ("filterwarnings('default')", False),
        ("xfail", True),
        ("xfail(raises=AssertionError)", True),
        ("xfail(raises=KeyError)", False),
        ("xfail(False, reason='fixed')", False),
    ],
)
def test_the_run_of_a_failed_test_is_finished_only_if_a_mark_covers_the_failure(
    pytester, monkeypatch, mark, is_finished
):
    monkeypatch.setattr(running, "AFTER_FAILURE_S", 0)
    text = f"@pytest.mark.{mark}\ndef test_it(experiment):\n    with experiment(): assert False"
    played = Played(pytester, text, "--cluster=3", "--cluster-system=memory")

    played.result.assert_outcomes(**{"xfailed" if is_finished else "failed": 1})
    assert played.kinds() == ["failed test"]
    assert has_completed(end_event(played.run.history())) == is_finished


def test_a_failed_subtest_in_the_block_is_an_anomaly_of_the_run(pytester):
    played = Played(pytester, "def test_it(simulated, subtests):\n    with simulated(), subtests.test(): assert False")
    assert played.kinds() == ["failed test"]


LOSING = """
%s
def test_it(simulated):
    with simulated("register", options={"bug": "ack-before-flush"}, load=False) as run:
        run.eventually(lambda: run.client(run.leader()).write("x", 1))
        with run.fault("power", *run.nodes):
            pass
        run.eventually(lambda: run.client(run.leader()).read("x"))
        %s
"""


def test_xfail_covers_no_anomaly_and_the_printed_marks_do(pytester):
    played = Played(pytester, LOSING % ("@pytest.mark.xfail(raises=AssertionError, strict=True)", "assert False"))
    played.result.assert_outcomes(failed=1)

    marks = dict.fromkeys(re.findall(r"@pytest\.mark\.expect_anomaly.*", played.output))
    Played(pytester, LOSING % ("\n".join(marks), "pass")).result.assert_outcomes(xfailed=1)
    Played(pytester, LOSING % ("\n".join(marks), "assert False")).result.assert_outcomes(failed=1)


@pytest.mark.parametrize("arguments", ["", "'panic', 'stuck'", "'panic', caus='x'", "'panic', trace='main'"])
def test_a_wrong_mark_fails_its_test_before_the_run(pytester, arguments):
    played = Played(pytester, LOSING % (f"@pytest.mark.expect_anomaly({arguments})", "pass"))
    played.result.assert_outcomes(failed=1)
    assert (played.runs, "UsageError" in played.output) == ([], True)


RERUNNING = """
from _pytest.runner import runtestprotocol

def pytest_runtest_protocol(item, nextitem):
    runtestprotocol(item, log=False, nextitem=nextitem)
    item.second_try = True
    runtestprotocol(item, nextitem=nextitem)
    return True
"""


def test_a_plugin_that_repeats_failed_tests_takes_no_anomaly_back(pytester):
    pytester.makeconftest(RERUNNING)
    text = """
    def test_it(request):
        if not hasattr(request.node, "second_try"):
            raise __import__("kingslayer").AnomalyFound("stale read")
    """
    assert Played(pytester, text).result.ret == pytest.ExitCode.TESTS_FAILED


# Restores

RESTORED = """
class Store(dict):
    async def write(self, key, value):
        self[key] = value
    async def read(self, key):
        return self.get(key)

def test_it(simulated):
    with simulated("register") as run:
        store = Store()
        client = run.client("n1", through=store)
        assert client.write("x", 1) and client.write("x", 2)
        with %s:
            store["x"] = 1
        assert client.read("x").value == 1
"""


@pytest.mark.parametrize(("block", "kinds"), [("run.restoring()", []), ("run.pause('n3')", ["stale read"])])
def test_data_may_go_back_only_where_the_test_says_so_also_in_a_later_check(pytester, block, kinds):
    played = Played(pytester, RESTORED % block)
    assert played.kinds() == kinds
    assert played.run.summary().verdict == check_run(played.run.path, print)[0].verdict != "unknown"


@pytest.mark.parametrize(
    ("workload", "call", "named"),
    [
        ("lock", "with run.restoring(): pass", "register"),
        ("register", "run.arm('kill', 'n1')", "crash-point"),
        ("register", "run.arm('crash-point', 'n1', action='kill')", "simulated"),
    ],
)
def test_a_restore_or_a_failpoint_that_cannot_work_is_refused(pytester, workload, call, named):
    passes(
        pytester,
        f"""
        def test_it(simulated):
            with simulated({workload!r}) as run, pytest.raises(UsageError, match={named!r}):
                {call}
        """,
    )
