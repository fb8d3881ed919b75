"""Descriptions of workers: programs in sh that elect, lock or run jobs, and what is wrong with some of them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kingslayer import ContractError, UsageError
from kingslayer.addons.libraries.described import Described
from kingslayer.addons.libraries.job_checkers.runs import RUN, SUBMIT
from kingslayer.addons.libraries.shared.kind import python_arguments
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import RunFolder
from tests import inner
from tests.addons.libraries.served_locks import COMMAND
from tests.source import ROOT
from tests.wording import gives

ELECTOR = "exec 9>lock; flock 9; echo leading; sleep 1000"
LOCK = """
exec 9>lock
while read -r request; do
  case $request in
    *'"acquire"'*) echo '{"type": "unsupported"}' ;;
    *'"try_acquire"'*) if flock -n 9; then echo '{"type": "ok", "value": {"id": 7}}'; else echo '{"type": "no"}'; fi ;;
    *'"release"'*'"id":7'*) flock -u 9; echo '{"type": "ok"}' ;;
    *'"open"'*) echo '{"type": "ok"}' ;;
  esac
done
"""
OK = """echo '{"type": "ok"}'"""


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    """The description lies in a folder below the current one. None of its programs outlives the test."""
    monkeypatch.chdir(tmp_path)
    Path("mine").mkdir()
    yield
    assert programs(tmp_path) == []


def programs(tmp_path):
    return [link for link in Path("/proc").glob("[0-9]*/cwd") if target(link) == str(tmp_path / "mine")]


def target(link):
    try:
        return os.readlink(link)
    except OSError:
        return ""


def describe(check, script, more="", **keys):
    """Write a script and its description, and return the path of the description."""
    Path("mine/worker.sh").write_text(script)
    keys = {"check": check, "program": "sh worker.sh", "count": 2, "faults": "none", "time_limit": 0.5} | keys
    lines = [f"{key} = {json.dumps(value)}" for key, value in keys.items() if value is not None]
    Path("mine/kingslayer.toml").write_text("\n".join(["[workers]", *lines, more]))
    return "mine/kingslayer.toml"


def run(file, **values):
    return Described(file, values, lambda option: option.flag).run(Path("store"), Quiet())


def schedule(*steps):
    steps = [{"fault": at, **step} for at, step in enumerate(steps)]
    Path("faults.json").write_text(json.dumps({"steps": steps}))
    return "faults.json"


def kinds(result):
    return [anomaly.kind for anomaly in result.summary.anomalies]


def test_a_correct_lock_is_valid_while_its_holder_is_paused_and_killed():
    """The lock has only try_acquire, and release needs the grant. Its build runs first, in the description's folder."""
    file = describe("lock", LOCK, program="sh built.sh", build="cp worker.sh built.sh", faults="pause,kill")
    faults = schedule(
        {"kind": "pause-worker", "start_s": 0.1, "stop_s": 0.3, "params": {"call": "take", "request": 2}},
        {"kind": "kill-worker", "start_s": 0.3, "stop_s": 0.4, "params": {"call": "take", "request": 2}},
    )
    summary = run(file, schedule=faults).summary
    assert (summary.verdict, [each.verified for each in summary.faults]) == ("valid", [True, True])


def test_an_elector_is_killed_as_soon_as_it_leads():
    """One leader is asked only once before its death, and a correct election survives that."""
    result = run(describe("leader", ELECTOR, timeout=0.2, count=3))
    done = "".join(each.invocation.f[0] for each in result.history.operations() if each.answer)
    assert (result.summary.verdict, "dldl" in done) == ("valid", True)


SERVED_LOCK = """
exec 3<>/dev/tcp/${KINGSLAYER_SERVER/://}
ask() { echo "$1 $KINGSLAYER_WORKER $2" >&3 && read -r said <&3 || said=lost; }
while read -r request; do
  case $request in
    *'"acquire"'*) ask acquire $1; [ $said = yes ] && ask release 0.31 ;;  # a release with a time renews the lease
    *'"release"'*) ask release ;;
    *) said=yes ;;
  esac
  case $said in yes) said=ok ;; lost) said=info ;; esac
  echo '{"type": "'$said'"}'
done
"""


def in_two_steps(first_lease_s, **keys):
    """Describe a lock whose second request sets its expiry."""
    server = f"[server]\ncommand = {json.dumps([*map(str, COMMAND)])}"
    keys |= {"program": f"bash worker.sh {first_lease_s}", "timeout": 0.3, "checks_owner": True}
    return describe("lock", SERVED_LOCK, server, **keys)


def test_a_kill_comes_between_two_requests_of_a_program():
    """The second one never arrives, so the lock keeps the long lease that the first one gave it."""
    kill = {"kind": "kill-worker", "start_s": 0.5, "stop_s": 0.6, "params": {"call": "take", "request": 2}}
    result = run(in_two_steps(999, faults="kill", time_limit=1.2, patience=1), schedule=schedule(kill))
    assert [each.params["at"] for each in result.history.faults] == ["its request 2"]
    assert kinds(result) == ["stuck"]


@pytest.mark.soak
@pytest.mark.parametrize(("first_lease_s", "found"), [(999, ["stuck"]), (0.31, [])], ids=["broken", "correct"])
def test_a_program_that_sets_its_expiry_too_late_is_found(first_lease_s, found):
    """The planned faults find the place."""
    result = run(in_two_steps(first_lease_s, faults="workers", count=3, time_limit=None, patience=3))
    assert (kinds(result), result.summary.verdict) == (found, "invalid" if found else "valid")


def test_a_lock_that_everybody_gets_is_found_by_the_command():
    """Its exit code says so, and `shrink` can start it again from its replay line."""
    file = describe("lock", f"while read -r request; do {OK}; done")
    command = [Path(sys.executable).with_name("kingslayer"), "run", file, "--seed", "7", "--nodes", "3", "--json"]
    done = inner.run(command, capture_output=True)
    assert (done.returncode, json.loads(done.stdout)["anomalies"][0]["kind"]) == (1, "double grant")
    config = RunFolder(Path("store/latest")).record().config
    assert (config.name(), config.concurrency) == ("mine--lock", 3)
    assert python_arguments(config)[2:] == ["run", f"./{file}", "--nodes", "3", "--seed", "7"]


@pytest.mark.parametrize(("slots", "verdict"), [(2, "valid"), (3, "invalid")])
def test_a_semaphore_has_as_many_holders_as_permits(slots, verdict):
    """Each program here has a file lock of its own, which it shares with none or one of the others."""
    script = LOCK.replace("9>lock", f"9>lock$(($(echo $KINGSLAYER_WORKER | cut -c2) % {slots}))")
    assert run(describe("semaphore", script, permits=2, count=3)).summary.verdict == verdict


def test_pytest_runs_the_description():
    """The description is the only test, and the failure has no traceback."""
    describe("lock", f"while read -r request; do {OK}; done")
    done = inner.run([sys.executable, "-m", "pytest", "--cluster=2"], cwd="mine", capture_output=True, text=True)
    assert done.returncode == 1
    assert gives(done.stdout, "kingslayer.toml::lock", "double grant", "1 failed")
    assert ".py:" not in done.stdout


def test_a_correct_elector_is_valid():
    """Its leader is killed, and another one takes over."""
    assert run(describe("leader", ELECTOR)).summary.verdict == "valid"


@pytest.mark.soak
def test_an_elector_that_never_stops_is_found():
    """All of its programs lead."""
    assert kinds(run(describe("leader", "echo leading; sleep 1000"))) == ["two leaders at once"]


def test_a_paused_elector_does_not_count_as_a_leader():
    """A paused elector cannot say that it has stopped, so the history has no answer of it during the pause."""
    file = describe("leader", ELECTOR, faults="pause")
    pause = {"kind": "pause-worker", "start_s": 0.3, "stop_s": 0.8, "params": {"call": "take", "request": 0}}
    history = run(file, schedule=schedule(pause)).history
    (fault,) = history.faults
    own = [each for each in history.operations(["lead"]) if [each.invocation.node] == fault.params["nodes"]]
    assert any(each.answer for each in own)
    assert not [each for each in own if fault.active_ns < each.begin_ns and each.end_ns < fault.heal_ns]


def test_no_program_outlives_a_kill_of_the_harness(tmp_path):
    """After `kill -9`, the programs and their children are gone."""
    file = describe("leader", f"touch $KINGSLAYER_WORKER.runs; {ELECTOR}", time_limit=1000)
    with subprocess.Popen([Path(sys.executable).with_name("kingslayer"), "run", file]) as harness:
        while harness.poll() is None and len([*Path("mine").glob("*.runs")]) < 2:
            time.sleep(0.02)
        harness.kill()
    assert harness.returncode == -signal.SIGKILL
    while programs(tmp_path):
        time.sleep(0.02)


@pytest.mark.parametrize(
    ("promise", "found"),
    [("at least once", set()), pytest.param("at most once", {"job ran twice"}, marks=pytest.mark.soak)],
)
def test_a_queue_that_runs_each_job_twice_keeps_one_promise(promise, found):
    """Its jobs speak the protocol of job.py, and its command `submit` gets each of them."""
    script = """
    while sleep 0.02; do
      for file in jobs/*; do
        mv "$file" "taken/$$" 2>/dev/null || continue
        job=${file#jobs/}
        for time in 1 2; do
          exec 3<>/dev/tcp/127.0.0.1/${job##*-}
          echo "$job $KINGSLAYER_WORKER" >&3; cat <&3 >&3; exec 3>&-
        done
      done
    done
    """
    keys = {"program": "bash worker.sh", "build": "mkdir jobs taken", "submit": "touch jobs/{job}"}
    file = describe("jobs", script, **keys, promises=[promise], longest_job=0.05, patience=3)
    result = run(file)
    assert {*kinds(result)} == found
    submitted = {each.invocation.key for each in result.history.operations([SUBMIT]) if each.answer}
    assert set() < submitted <= {each.invocation.key for each in result.history.operations([RUN]) if each.answer}


@pytest.mark.parametrize(
    ("check", "script", "facts"),
    [
        ("leader", "echo 'no such class' >&2; echo '  at main' >&2; exit 3", ("code 3", "no such class")),
        ("leader", "echo leading; echo Stopped; sleep 1000", ("Stopped",)),
        ("leader", "head -c 99999 /dev/zero; sleep 1000", ("64 KiB",)),
        ("lock", "echo Connecting; sleep 1000", ("Connecting",)),
        ("lock", f"read -r request; {OK}; {OK}; sleep 1000", ("without a request",)),
        ("lock", f"""read -r _; {OK}; read -r _; echo '{{"type": "ok", "value": false}}'; sleep 1000""", ("false",)),
    ],
    ids=["exits", "other word", "no line", "no answer", "two answers", "false"],
)
def test_a_program_that_breaks_the_protocol_gets_one_line(check, script, facts):
    """The error names the key and the cause, and no anomaly hides it."""
    with pytest.raises(ContractError) as error:
        run(describe(check, script))
    assert gives(error.value.message, "mine/kingslayer.toml", *facts)
    assert "\n" not in error.value.message


@pytest.mark.parametrize(("check", "awaited"), [("leader", "leading"), ("lock", "open")])
def test_a_program_that_hangs_gets_one_line(check, awaited):
    """A line without its newline is no line."""
    with pytest.raises(ContractError) as error:
        run(describe(check, "printf leading; sleep 1000", patience=0.1))
    assert gives(error.value.message, awaited, "0.3 s")


def test_a_lock_that_never_answers_acquire_is_not_accused():
    """The first timeout ends the run."""
    with pytest.raises(ContractError) as error:
        run(describe("lock", f"read -r request; {OK}; sleep 1000", patience=1))
    assert gives(error.value.message, "acquire")


@pytest.mark.parametrize(
    ("keys", "more", "fact"),
    [
        ({"check": "mutex"}, "", "check"),
        ({"program": None}, "", "program"),
        ({"program": "./missing"}, "", "./missing"),
        ({"program": "./worker.sh"}, "", "chmod"),
        ({"program": "sh worker.sh {address}"}, "", "[server]"),
        ({"program": "sh worker.sh {adress}"}, "[server]\naddress = 'localhost:1'", "{adress}"),
        ({"build": "sh -c 'echo no compiler; exit 2'"}, "", "no compiler"),
        ({"timeout": "1"}, "", "timeout"),
        ({"checks_owner": "no"}, "", "checks_owner"),
        ({"check": "jobs", "submit": "true", "promises": ["twice"]}, "", "twice"),
        ({}, "[server]\nsystem = 'etdc'", "etcd"),
        ({}, "[server]\nsystem = 'etcd'\noptions = { fsink = 'off' }", "fsink"),
        ({}, "[server]\nsystem = 'etcd'\nnodes = 0", "nodes"),
        ({}, "[server]\nstart = 'redis-server'", "start"),
        ({}, "[client]", "client"),
    ],
)
def test_a_wrong_description_is_refused_before_a_run(keys, more, fact, wording):
    """The message says where the mistake is."""
    with wording.raises(UsageError, fact):
        run(describe(**{"check": "lock", "script": LOCK, "more": more, **keys}))
    assert not Path("store").exists()


@pytest.mark.parametrize(("key", "fact"), [("timout", "timeout"), ("submit", "submit"), ("processes", "processes")])
def test_an_unknown_key_of_the_workers_is_refused(key, fact):
    """A lock has neither the keys of a job queue, nor the arguments that only Python can give."""
    with pytest.raises(UsageError) as error:
        run(describe("lock", LOCK, **{key: 1}))
    assert gives(error.value, key, fact)


def test_an_option_of_clusters_is_refused(wording):
    """An option of clusters is an error for workers, and is not silently ignored."""
    with wording.raises(UsageError, "--rate"):
        run(describe("lock", LOCK), rate=10)


@pytest.mark.parametrize("file", sorted((ROOT / "examples/libraries").glob("*/*.toml")), ids=lambda file: file.stem)
def test_the_examples_are_descriptions(file):
    """Their runs need Java or Go, so `python examples/libraries/run.py` does them."""
    assert Described(str(file), {}, lambda option: option.flag).check in ("leader", "lock")
